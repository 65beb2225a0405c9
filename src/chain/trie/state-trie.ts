/**
 * Applies a block's delta to the state trie: first to the storage tries of the changed accounts, then to the
 * account trie.
 */
import { keccak256 } from '#wasm/keccak.ts'
import type { Address } from '#chain/block/block-ref.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { readAccount, row } from '#chain/delta/delta-builder.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { assert } from '#lib/assert.ts'
import { compareBytes, shortLived, shortLivedCopy, sortedBy } from '#lib/bytes.ts'
import { addressKey } from '#chain/codec/map-key.ts'
import { ACCOUNTS, ownerKey, pathOf, storageOwner, type TrieReader, type TrieRows } from './rows.ts'
import { BranchRows, type LeafChange, removeTrie, trieRootOf, type Tries, updateTrie } from './update.ts'

/**
 * Updates the tries with a delta and returns the new 32-byte state root.
 *
 * @param after the state after the delta, which supplies the values of leaves that move without changing
 * @param branches scratch buffers, which a caller with many small deltas may reuse
 */
export function updateStateTrie(
  rows: TrieRows,
  delta: Delta,
  after: Pick<StateView, 'account' | 'slot'>,
  branches = new BranchRows(),
): Uint8Array {
  const tries = { rows, branches }
  const roots = updateStorage(tries, delta, after)
  const storageRoot = (address: Address): Uint8Array => trieRootOf(rows, storageOwner(address))
  const valueOf = (address: Address): Uint8Array => {
    const value = accountLeaf(after, address, storageRoot)
    assert(value !== undefined, 'account trie leaf must have an account in the state')
    return value
  }
  const changes: LeafChange[] = []
  const record = shortLived(ACCOUNT_BYTES)
  for (let i = 0; i < delta.accounts.count; i++) {
    const address = row(delta.accounts.addresses, i, 20)
    const changed = roots.size === 0 ? undefined : roots.get(addressKey(address))
    if (changed !== undefined) roots.delete(addressKey(address))
    const exists = readAccount(delta.accounts, i, record) === Lookup.found
    if (!exists) removeTrie(rows, storageOwner(address))
    const value = exists ? accountRlp(record, changed?.root ?? storageRoot(address)) : undefined
    changes.push({ key: keccak256(address), plain: address, value })
  }
  // The remaining accounts changed only in their storage.
  for (const { address, root } of roots.values()) {
    const value = after.account(address, record) === Lookup.found ? accountRlp(record, root) : undefined
    changes.push({ key: keccak256(address), plain: address, value })
  }
  return updateTrie(ACCOUNTS, { changes: sorted(changes), valueOf }, tries)
}

/**
 * Encodes an account's leaf value: the RLP of nonce, balance, storage root and code hash.
 *
 * @returns undefined if the account does not exist
 */
export function accountLeaf(
  state: Pick<StateView, 'account'>,
  address: Address,
  storageRoot: (address: Address) => Uint8Array,
): Uint8Array | undefined {
  const record = shortLived(ACCOUNT_BYTES)
  return state.account(address, record) === Lookup.found
    ? accountRlp(record, storageRoot(address))
    : undefined
}

/**
 * Encodes an account by hand, because this runs for every changed account. The two hashes alone exceed 55
 * bytes, so the list prefix is always the long form.
 */
function accountRlp(record: Uint8Array, storageRoot: Uint8Array): Uint8Array {
  const length = quantityBytes(record, 0, 8) + quantityBytes(record, 8, 40) + 2 * 33
  const out = shortLived(2 + length)
  out[0] = 0xf8
  out[1] = length
  const at = writeQuantity(record, 8, 40, out, writeQuantity(record, 0, 8, out, 2))
  out[at] = out[at + 33] = 0xa0
  out.set(storageRoot, at + 1)
  for (let i = 0; i < 32; i++) out[at + 34 + i] = record[40 + i] as number
  return out
}

/**
 * Encodes the leaf value of the 32-byte storage word at offset `at`, or returns undefined if the word is
 * zero.
 */
export function slotLeaf(bytes: Uint8Array, at = 0): Uint8Array | undefined {
  const out = new Uint8Array(quantityBytes(bytes, at, at + 32))
  writeQuantity(bytes, at, at + 32, out, 0)
  return out[0] === 0x80 ? undefined : out
}

/** The length of the RLP of a big-endian integer of at most 32 bytes. */
function quantityBytes(bytes: Uint8Array, from: number, to: number): number {
  let first = from
  while (first < to && bytes[first] === 0) first++
  return first === to - 1 && (bytes[first] as number) < 0x80 ? 1 : 1 + to - first
}

/** Writes that RLP, and returns the position after it. */
function writeQuantity(bytes: Uint8Array, from: number, to: number, out: Uint8Array, at: number): number {
  const digits = quantityBytes(bytes, from, to) - 1
  out[at] = digits === 0 ? (bytes[to - 1] as number) || 0x80 : 0x80 + digits
  for (let i = 0; i < digits; i++) out[at + 1 + i] = bytes[to - digits + i] as number
  return at + 1 + digits
}

interface StorageRoot {
  readonly address: Address
  readonly root: Uint8Array
}

/** The new storage roots, by `addressKey`, of all accounts whose storage may have changed. */
function updateStorage(
  { rows, branches }: Tries,
  delta: Delta,
  after: Pick<StateView, 'slot'>,
): Map<string, StorageRoot> {
  const roots = new Map<string, StorageRoot>()
  for (let at = 0; at < delta.cleared.length; at += 20) {
    const address = delta.cleared.slice(at, at + 20)
    removeTrie(rows, storageOwner(address))
    roots.set(addressKey(address), { address, root: trieRootOf(rows, storageOwner(address)) })
  }
  const { count, addresses, keys, values } = delta.slots
  for (let from = 0; from < count; ) {
    const address = row(addresses, from, 20)
    const changes: LeafChange[] = []
    let to = from
    for (; to < count && hasAt(addresses, 20 * to, address); to++) {
      const plain = row(keys, to, 32)
      changes.push({ key: keccak256(plain), plain, value: slotLeaf(values, 32 * to) })
    }
    const valueOf = (slot: Uint8Array): Uint8Array => {
      const word = new Uint8Array(32)
      after.slot(address, slot, word)
      const value = slotLeaf(word)
      assert(value !== undefined, 'storage trie leaf must have a non-zero slot in the state')
      return value
    }
    const root = updateTrie(storageOwner(address), { changes: sorted(changes), valueOf }, { rows, branches })
    roots.set(addressKey(address), { address, root })
    from = to
  }
  return roots
}

function hasAt(bytes: Uint8Array, at: number, part: Uint8Array): boolean {
  for (let i = 0; i < part.length; i++) if (bytes[at + i] !== part[i]) return false
  return true
}

function sorted(changes: LeafChange[]): LeafChange[] {
  return sortedBy(changes, (a, b) => compareBytes(a.key, b.key))
}

/** By `ownerKey`. */
export type StagedTries = ReadonlyMap<string, StagedTrie>

/**
 * Creates an in-memory overlay of trie rows over a read-only base, for computing roots without storing
 * anything.
 *
 * @param earlier previously staged changes over the same base. They are neither modified nor included in
 *   `tries`.
 */
export function stagedRows(
  base: TrieReader,
  earlier?: StagedTries,
): Required<Omit<TrieRows, 'changed'>> & { readonly tries: StagedTries } {
  const tries = new Map<string, StagedTrie>()
  const rowsOf = (key: Uint8Array): StagedTrie['rows'] => {
    const owner = ownerKey(key)
    let trie = tries.get(owner)
    if (trie === undefined) tries.set(owner, (trie = { rows: new Map(), isDropped: false }))
    return trie.rows
  }
  return {
    tries,
    get(key) {
      const [owner, path] = [ownerKey(key), pathOf(key)]
      const own = tries.get(owner)
      const row = own?.rows.get(path)
      if (row !== undefined || own?.isDropped) return row ?? undefined
      const before = earlier?.get(owner)
      const older = before?.rows.get(path)
      return older !== undefined || before?.isDropped ? (older ?? undefined) : base.get(key)
    },
    put: (key, row) => void rowsOf(key).set(pathOf(key), shortLivedCopy(row)),
    remove: (key) => void rowsOf(key).set(pathOf(key), null),
    drop: (owner) => void tries.set(ownerKey(owner), { rows: new Map(), isDropped: true }),
  }
}

interface StagedTrie {
  /** By `pathOf`. Null: removed. */
  readonly rows: Map<number | string, Uint8Array | null>
  /** If true, the trie's rows in earlier layers and in the base are ignored. */
  readonly isDropped: boolean
}

export const NO_ROWS: TrieReader = { get: () => undefined }
