/**
 * Applies a block's delta to the state trie: first to the storage tries of the changed accounts, then to the
 * account trie. The tries are stored as database rows, one for each branch (`rows.ts`).
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Delta, StateChanges } from '#ethereum/chain/delta/delta.ts'
import { accountRecord, readAccount, row } from '#ethereum/chain/delta/delta-builder.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { compareBytes, shortLived, shortLivedCopy, sortedBy } from '#base/lib/bytes.ts'
import { addressKey } from '#ethereum/chain/codec/map-key.ts'
import { prefetchPaths } from './prefetch-paths.ts'
import { ACCOUNTS, ownerKey, pathOf, storageOwner, type TrieReader, type TrieRows } from './rows.ts'
import { BranchRows, type LeafChange, removeTrie, trieRootOf, updateTrie } from './update.ts'

/**
 * The distance of the storage root from the end of an account's RLP: its own 32 bytes, and 1 + 32 for the
 * code hash.
 */
const STORAGE_ROOT_FROM_END = 65

/** The changes to one account and its storage. */
export interface HashedChanges {
  /** The hash of the address. */
  readonly key: Uint8Array
  /**
   * The account's new nonce, balance and code hash, in `ACCOUNT_BYTES` bytes. `deleted` does not remove the
   * storage, for which `isCleared` must be set.
   */
  account: Uint8Array | 'unchanged' | 'deleted'
  /** If true, the storage is removed before `slots` are applied. */
  isCleared: boolean
  /** The changed slots, by strictly ascending hashed key. An undefined value removes the slot. */
  slots: { readonly key: Uint8Array; readonly value: Uint8Array | undefined }[]
}

/** Updates the tries with a delta and returns the new 32-byte state root. */
export function updateStateTrie(rows: TrieRows, delta: Delta): Uint8Array {
  return updateHashedState(rows, groupByAccount(delta))
}

/**
 * Updates the tries and returns the new 32-byte state root. Slots may be written before their account exists,
 * because an account takes the root of its storage when it is written.
 *
 * @param accounts by strictly ascending key
 * @param branches scratch buffers, which a caller with many small updates may reuse
 */
export function updateHashedState(
  rows: TrieRows,
  accounts: readonly HashedChanges[],
  branches = new BranchRows(),
): Uint8Array {
  prefetchPaths(rows, accounts)
  const tries = { rows, branches }

  const changes = accounts.map(({ key, account, isCleared, slots }): LeafChange => {
    const owner = storageOwner(key)
    if (isCleared) removeTrie(rows, owner)
    const root = slots.length > 0 ? updateTrie(owner, slots, tries) : trieRootOf(rows, owner)
    if (account === 'unchanged') return { key, value: (current) => withStorageRoot(current, root) }
    return { key, value: account === 'deleted' ? undefined : accountRlp(account, root) }
  })

  return updateTrie(ACCOUNTS, changes, tries)
}

/**
 * Groups a delta by account, in the order of the trie.
 *
 * @param keys receives the very arrays that are the `key`s of the result, in the order of the delta's
 * accounts and slots. A caller can then tell by identity which entry of the delta a changed leaf belongs to.
 */
export function groupByAccount(
  { accounts, slots }: Delta,
  keys?: { readonly accounts: Uint8Array[]; readonly slots: Uint8Array[] },
): HashedChanges[] {
  const grouped: HashedChanges[] = []

  // Merge the two sorted lists, with `a` as the index of the next account and `s` of the next slot. An
  // account whose storage alone has changed is not listed in `accounts`.
  for (let a = 0, s = 0; a < accounts.count || s < slots.count;) {
    const isListed =
      s === slots.count || (a < accounts.count && compareAt(accounts.hashes, a, slots.accountHashes, s) <= 0)
    const changes = noChanges(isListed ? row(accounts.hashes, a, 32) : row(slots.accountHashes, s, 32))

    for (; s < slots.count && compareAt(changes.key, 0, slots.accountHashes, s) === 0; s++) {
      const key = row(slots.hashes, s, 32)
      changes.slots.push({ key, value: slotLeaf(slots.values, 32 * s) })
      keys?.slots.push(key)
    }

    if (isListed) {
      keys?.accounts.push(changes.key)
      const record = shortLived(ACCOUNT_BYTES)
      setAccount(changes, readAccount(accounts, a++, record) === Lookup.found ? record : undefined)
    }
    grouped.push(changes)
  }
  return grouped
}

/** Groups changes by account, and hashes and sorts their addresses and slot keys. */
export function hashChanges({ accounts, slots, cleared }: StateChanges): HashedChanges[] {
  const hashed = new HashedChangesBuilder()
  for (const address of cleared) hashed.of(address).isCleared = true
  for (const { address, key, value } of slots)
    hashed.of(address).slots.push({ key: keccak256(key), value: slotLeaf(value) })
  for (const { address, after } of accounts) setAccount(hashed.of(address), after && accountRecord(after))

  return hashed.sorted()
}

/** Sets an account's new record. Without one, it deletes the account and its storage. */
function setAccount(changes: HashedChanges, record: Uint8Array | undefined): void {
  if (record !== undefined) changes.account = record
  else {
    changes.account = 'deleted'
    changes.isCleared = true
    changes.slots = []
  }
}

/** Collects changes by address in any order, and hashes each address once. */
class HashedChangesBuilder {
  readonly #byAddress = new Map<string, HashedChanges>()

  /** Returns the changes of an account, for the caller to fill in. */
  of(address: Address): HashedChanges {
    const text = addressKey(address)
    let changes = this.#byAddress.get(text)
    if (changes === undefined) {
      changes = noChanges(keccak256(address))
      this.#byAddress.set(text, changes)
    }
    return changes
  }

  sorted(): HashedChanges[] {
    const accounts = sortedBy([...this.#byAddress.values()], byKey)
    for (const changes of accounts)
      if (changes.slots.length > 1) changes.slots = sortedBy(changes.slots, byKey)
    return accounts
  }
}

/** Creates an empty list of changes for the account with this hashed key. */
export function noChanges(key: Uint8Array): HashedChanges {
  return { key, account: 'unchanged', isCleared: false, slots: [] }
}

/** Returns a view of the 32-byte storage root in an account's leaf value. */
export function storageRootIn(leaf: Uint8Array): Uint8Array {
  return leaf.subarray(-STORAGE_ROOT_FROM_END, 32 - STORAGE_ROOT_FROM_END)
}

function withStorageRoot(leaf: Uint8Array, root: Uint8Array): Uint8Array {
  const copy = shortLivedCopy(leaf)
  copy.set(root, copy.length - STORAGE_ROOT_FROM_END)
  return copy
}

/**
 * Encodes an account's leaf value: the RLP of nonce, balance, storage root and code hash.
 *
 * @param record the account's `ACCOUNT_BYTES`
 */
export function accountRlp(record: Uint8Array, storageRoot: Uint8Array): Uint8Array {
  // The two hashes alone exceed 55 bytes, so the list prefix is always the long form.
  const length = quantityBytes(record, 0, 8) + quantityBytes(record, 8, 40) + 2 * 33
  const out = shortLived(2 + length)
  out[0] = 0xf8
  out[1] = length

  const balanceAt = writeQuantity(record, 0, 8, out, 2)
  const at = writeQuantity(record, 8, 40, out, balanceAt)

  // Write the storage root and the code hash, each after the prefix of a 32-byte string.
  out[at] = 0xa0
  out.set(storageRoot, at + 1)
  out[at + 33] = 0xa0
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

/**
 * Returns the length of the RLP of the big-endian integer between `from` and `to`, which has at most 32
 * bytes.
 */
function quantityBytes(bytes: Uint8Array, from: number, to: number): number {
  let first = from
  while (first < to && bytes[first] === 0) first++
  return first === to - 1 && (bytes[first] as number) < 0x80 ? 1 : 1 + to - first
}

/**
 * Writes the RLP of the big-endian integer between `from` and `to` to `out` at offset `at`, and returns the
 * offset after it.
 */
function writeQuantity(bytes: Uint8Array, from: number, to: number, out: Uint8Array, at: number): number {
  const digits = quantityBytes(bytes, from, to) - 1
  // Without further digits, the RLP is a single byte: the value itself, or 0x80 for zero.
  out[at] = digits === 0 ? (bytes[to - 1] as number) || 0x80 : 0x80 + digits
  for (let i = 0; i < digits; i++) out[at + 1 + i] = bytes[to - digits + i] as number
  return at + 1 + digits
}

/** Compares entries of two columns of hashes. */
function compareAt(a: Uint8Array, i: number, b: Uint8Array, j: number): number {
  for (let k = 0; k < 32; k++) {
    const difference = (a[32 * i + k] as number) - (b[32 * j + k] as number)
    if (difference !== 0) return difference
  }
  return 0
}

function byKey(a: { readonly key: Uint8Array }, b: { readonly key: Uint8Array }): number {
  return compareBytes(a.key, b.key)
}

/** Changed rows that are held in memory and not stored, for each trie by its `ownerKey`. */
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
): Required<Omit<TrieRows, 'changed' | 'replaced'>> & { readonly tries: StagedTries } {
  const tries = new Map<string, StagedTrie>()
  const rowsOf = (key: Uint8Array): StagedTrie['rows'] => {
    const owner = ownerKey(key)
    let trie = tries.get(owner)
    if (trie === undefined) {
      trie = { rows: new Map(), isDropped: false }
      tries.set(owner, trie)
    }
    return trie.rows
  }

  return {
    tries,
    pageCache: base.pageCache,
    get(key) {
      const owner = ownerKey(key)
      const path = pathOf(key)

      // Look in this layer, then in the earlier one, then in the base.
      const own = tries.get(owner)
      const row = own?.rows.get(path)
      if (row !== undefined || own?.isDropped) return row ?? undefined

      const before = earlier?.get(owner)
      const older = before?.rows.get(path)
      if (older !== undefined || before?.isDropped) return older ?? undefined

      return base.get(key)
    },
    put(key, row) {
      rowsOf(key).set(pathOf(key), shortLivedCopy(row))
    },
    remove(key) {
      rowsOf(key).set(pathOf(key), null)
    },
    drop(owner) {
      tries.set(ownerKey(owner), { rows: new Map(), isDropped: true })
    },
  }
}

interface StagedTrie {
  /** The changed rows by `pathOf`. Null marks a removed row. */
  readonly rows: Map<number | string, Uint8Array | null>
  /** If true, the trie's rows in earlier layers and in the base are ignored. */
  readonly isDropped: boolean
}

export const NO_ROWS: TrieReader = { get: () => undefined }
