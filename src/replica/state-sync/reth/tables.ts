/**
 * Decodes the tables of reth's database that hold the hashed state, and those that record the block of that
 * state. They are the same in reth 1 and 2, with either storage layout. Every function throws the Faults of
 * mdbx.ts.
 *
 * reth processes blocks in *stages*, of which `Finish` is the last, and each stage's *checkpoint* is the
 * block that it has reached. With *partial persistence*, reth writes only some state changes of its newest
 * blocks.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { compareBytes, equalBytes, fromHex, trimZeros, utf8 } from '#base/lib/bytes.ts'
import {
  END_KEY,
  type Entry,
  HASH_BYTES,
  keyOf,
  NO_SLOT,
  type Range,
  splitKey,
} from '#store/base-state/entries.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { type Commit, damaged, unknownFormat } from './mdbx.ts'

/**
 * The stages that write the state. Their checkpoints differ from that of `Finish` while reth syncs or unwinds
 * stage by stage.
 */
const STATE_STAGES = ['Execution', 'AccountHashing', 'StorageHashing']
/** The variant of a checkpoint's details that partial persistence adds to `Finish`. */
const FINISH_DETAILS = 7
/** The variant of stored bytecode that is padded, and followed by its true length. */
const ANALYZED_CODE = 2
const NO_CODE = fromHex(EMPTY_CODE_HASH)

/** How far reth has written its database. */
export interface Checkpoint {
  /** The newest block in the database. */
  readonly number: number
  /**
   * The newest block whose changes are all written. With partial persistence it is below `number`, and a key that a
   * block in between has changed can have any older value.
   */
  readonly written: number
  /** True during a staged sync, in which the state does not correspond to any block. */
  readonly isSyncing: boolean
}

/** Reads the checkpoints of reth's stages. */
export function readCheckpoint(commit: Commit): Checkpoint {
  const stage = (name: string) => {
    const row = commit.get('StageCheckpoints', utf8(name))
    if (row === undefined) throw unknownFormat(`it has no checkpoint of the stage ${name}`)

    // The low four bits of the first byte are the length of the block number that follows.
    const end = 1 + ((row[0] ?? 0) & 15)
    if (end > row.length) throw unknownFormat(`the checkpoint of the stage ${name} is too short`)
    return { number: integerOf(row.subarray(1, end)), details: row.subarray(end) }
  }

  const { number, details } = stage('Finish')
  const isSyncing = STATE_STAGES.some((name) => stage(name).number !== number)
  if (details.length === 0) return { number, written: number, isSyncing }

  // With partial persistence, the details have four bytes of header, and then the last block that is fully written.
  const [length, variant, hasBlock, blockBytes = 0] = details
  const written = integerOf(details.subarray(4))
  const hasKnownLength = length === details.length - 1 && length === 3 + blockBytes
  if (variant !== FINISH_DETAILS || hasBlock !== 1 || !hasKnownLength || written > number)
    throw unknownFormat('the checkpoint of the stage Finish has unknown details')
  return { number, written, isSyncing }
}

/** Reports whether a block is on the database's chain. */
export function hasBlock(commit: Commit, { hash }: Pick<BlockRef, 'hash'>): boolean {
  return commit.get('HeaderNumbers', fromHex(hash)) !== undefined
}

/**
 * Reads the accounts and slots from the key `from` on, in the order of state sync: accounts by their hashes,
 * each followed by its slots.
 *
 * @param isFull returns true to end the range, given its number of entries so far. It is not called before
 * the first entry
 */
export function readStateRange(
  commit: Commit,
  from: Uint8Array,
  isFull: (entries: number) => boolean,
): Range {
  const start = splitKey(from)
  const entries: Entry[] = []
  const accounts = commit.rows('HashedAccounts', start.account)
  const storages = commit.rows('HashedStorages', start.account)
  let hasStorage = storages.next()

  while (accounts.next()) {
    const account = accounts.key
    if (account.length !== HASH_BYTES)
      throw unknownFormat(`the key of an account has ${account.length} bytes`)
    if (entries.length > 0 && isFull(entries.length)) return { from, to: account, entries }

    // Leave out the account's own entry if the range starts inside its storage, because the last range had it.
    const isBegun = start.slot.length > 0 && equalBytes(account, start.account)
    if (!isBegun) entries.push({ account, slot: NO_SLOT, value: decodeAccount(accounts.value()) })

    // Skip slots without an account, which reth 2 leaves behind when a contract is destroyed.
    while (hasStorage && compareBytes(storages.key, account) < 0) hasStorage = storages.next()
    if (!hasStorage || !equalBytes(storages.key, account)) continue

    const slots = storages.duplicates(isBegun ? start.slot : NO_SLOT)
    for (let last = NO_SLOT; slots.next();) {
      const entry = decodeSlot(account, slots.key)
      if (equalBytes(entry.slot, last)) throw damaged('a slot has two values')
      if (entries.length > 0 && isFull(entries.length)) return { from, to: keyOf(entry), entries }
      if (entry.value.length > 0) entries.push(entry)
      last = entry.slot
    }
  }
  return { from, to: END_KEY, entries }
}

/** Reads the bytecode that is stored under a hash. The caller must check that it has that hash. */
export function readCode(commit: Commit, hash: Uint8Array): Uint8Array | undefined {
  const row = commit.get('Bytecodes', hash)
  if (row === undefined) return undefined

  // The row is `length 4 ‖ code ‖ variant 1`. Analyzed code is padded, and its true length follows in 8 bytes.
  const end = 4 + integerOf(row.subarray(0, 4))
  const length = row[end] === ANALYZED_CODE ? integerOf(row.subarray(end + 1, end + 9)) : end - 4
  if (end > row.length || 4 + length > end) throw unknownFormat('a bytecode is longer than its row')
  return row.subarray(4, 4 + length)
}

/** Converts reth's compact encoding, whose first two bytes give the lengths of nonce, balance and code hash. */
function decodeAccount(row: Uint8Array): Uint8Array {
  const bits = (row[0] ?? 0) | ((row[1] ?? 0) << 8)
  const nonceBytes = bits & 15
  const balanceBytes = (bits >> 4) & 63
  const codeHashes = bits >> 10

  const balanceAt = 2 + nonceBytes
  const codeAt = balanceAt + balanceBytes
  if (
    nonceBytes > 8 ||
    balanceBytes > 32 ||
    codeHashes > 1 ||
    row.length !== codeAt + codeHashes * HASH_BYTES
  )
    throw unknownFormat('an account has unknown fields')

  const nonce = new Uint8Array(8)
  const balance = new Uint8Array(32)
  nonce.set(row.subarray(2, balanceAt), 8 - nonceBytes)
  balance.set(row.subarray(balanceAt, codeAt), 32 - balanceBytes)
  return encodeAccount(nonce, balance, codeHashes === 0 ? NO_CODE : row.subarray(codeAt))
}

function decodeSlot(account: Uint8Array, row: Uint8Array): Entry {
  if (row.length < HASH_BYTES || row.length > 2 * HASH_BYTES)
    throw unknownFormat(`the row of a slot has ${row.length} bytes`)
  return { account, slot: row.subarray(0, HASH_BYTES), value: trimZeros(row.subarray(HASH_BYTES)) }
}

function integerOf(bytes: Uint8Array): number {
  return bytes.reduce((sum, byte) => 256 * sum + byte, 0)
}
