/**
 * The path-based storage layout of tries. Each branch is a database row keyed by its path. The row holds a
 * *reference* to each child (`reference.ts`): the child's hash, together with a leaf's key and value or an
 * extension's nibbles. Leaves and extensions thus have no rows, and the reference to the root has a row of
 * its own. The rows depend only on the state, not on its history, and undoing a block only restores
 * references. The account trie and all storage tries share one key space.
 *
 * Keys are `owner ‖ nibbles, one per byte ‖ kind (1 byte)`, where the *owner* is a prefix that identifies the
 * trie. The kind is larger than any nibble, so a branch sorts directly after all rows below it. The rows that
 * one leaf changes are thus close together in a sorted store, and a trie traversal reads its rows in order.
 */
import { assert } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Prefetcher } from '#base/lib/prefetcher.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { nibbleAt } from './nibbles.ts'
import type { Reference } from './reference.ts'

export interface TrieReader {
  /** Returns a row, which is valid until the next call. */
  get(key: Uint8Array): Uint8Array | undefined
  /** If set, an update of the state first prefetches the uncached rows that it needs, concurrently. */
  readonly pageCache?: Prefetcher | undefined
}

export interface TrieRows extends TrieReader {
  /** Writes a row. The `row` array is valid only during the call. */
  put(key: Uint8Array, row: Uint8Array): void
  remove(key: Uint8Array): void
  /** Removes an entire trie, if the store can do so without visiting its rows. */
  drop?(owner: Owner): void
  /**
   * Called before a row changes, once for each row of an update, in ascending order of keys. For a branch,
   * `nibbles` has a bit for each changed reference (1 << nibble); for a root's row it is 1. `before` has the
   * previous references by ascending nibble, undefined where there was none.
   */
  changed?(key: Uint8Array, nibbles: number, before: readonly (Reference | undefined)[]): void
  /**
   * Called for each change whose key already has a leaf, with the change's own `key` array and the old leaf's
   * reference.
   */
  replaced?(key: Uint8Array, leaf: Reference): void
}

/**
 * The key prefix of one trie. For a storage trie it is a byte and the hash of the account's address; for the accounts'
 * trie it is another byte, which sorts last.
 */
export type Owner = Uint8Array

export const ACCOUNTS: Owner = Uint8Array.of(2)
const STORAGE = 1
const STORAGE_OWNER_BYTES = 33
/** The kinds of row, which are the last byte of a key. */
const BRANCH = 0x10
const ROOT = 0x11

/** Returns the key prefix of an account's storage trie, given the keccak-256 hash of its address. */
export function storageOwner(account: Uint8Array): Owner {
  assert(account.length === STORAGE_OWNER_BYTES - 1, 'a storage trie is stored under the hash of its address')
  const owner = new Uint8Array(STORAGE_OWNER_BYTES)
  owner[0] = STORAGE
  owner.set(account, 1)
  return owner
}

/** Returns the hash of the account whose storage trie has this row key, or undefined for the account trie. */
export function accountOfRow(key: Uint8Array): Uint8Array | undefined {
  return key[0] === STORAGE ? key.slice(1, STORAGE_OWNER_BYTES) : undefined
}

/** Returns a map key that identifies the trie to which a row key or owner belongs. */
export function ownerKey(key: Uint8Array): string {
  return key[0] === STORAGE ? wordKey(key, 1) : ''
}

/** The most nibbles that fit in a V8 small integer after a leading 1. */
const NUMBERED_NIBBLES_MAX = 7

/**
 * Returns a map key that identifies a row within its trie. Nearly all paths are short enough for a number,
 * which is cheapest.
 */
export function pathOf(key: Uint8Array): number | string {
  if (isRootKey(key)) return 0

  const end = key.length - 1
  const from = key[0] === STORAGE ? STORAGE_OWNER_BYTES : ACCOUNTS.length
  if (end - from > NUMBERED_NIBBLES_MAX) return toHex(key, from, end)

  let path = 1
  for (let i = from; i < end; i++) path = (path << 4) | (key[i] as number)
  return path
}

/** Returns the key of the row that holds a trie's root reference. */
export function rootKey(owner: Owner): Uint8Array {
  const key = new Uint8Array(owner.length + 1)
  key.set(owner)
  key[owner.length] = ROOT
  return key
}

/** Returns whether a row key is that of a root reference. */
export function isRootKey(key: Uint8Array): boolean {
  return key[key.length - 1] === ROOT
}

/** Returns the row key of the branch at the first `nibbles` nibbles of the packed `path`. */
export function branchKey(owner: Owner, path: Uint8Array, nibbles: number): Uint8Array {
  const from = owner.length
  const key = new Uint8Array(from + nibbles + 1)
  // Copy in loops, because `set` costs more for short keys.
  for (let i = 0; i < from; i++) key[i] = owner[i] as number
  for (let i = 0; i < nibbles; i++) key[from + i] = nibbleAt(path, i)
  key[from + nibbles] = BRANCH
  return key
}

/**
 * Returns the key that identifies a single reference: child `nibble` of the branch row `key`, or the only
 * reference of a root row.
 */
export function positionOf(key: Uint8Array, nibble: number): Uint8Array {
  if (isRootKey(key)) return key
  const position = new Uint8Array(key.length + 1)
  position.set(key)
  position[key.length - 1] = nibble
  position[key.length] = BRANCH
  return position
}
