/**
 * Stores tries as rows, by path. Each branch has a row under its path, and the root's reference has a row of
 * its own. Leaves and extensions have no rows (`reference.ts`). So the rows depend only on the state, not on
 * its history, and undoing a block only restores references. All tries of a state share the rows: the
 * accounts' trie and one trie for each account with storage.
 *
 * Keys are `owner ‖ nibbles, one per byte ‖ kind 1`. The kind is larger than any nibble, so a branch comes
 * directly after all rows below it. In a sorted store, the rows that one leaf changes are therefore close
 * together, and a walk over a trie reads its rows in order.
 */
import { toHex } from '#lib/bytes.ts'
import { addressKey } from '#chain/codec/map-key.ts'
import { nibbleAt } from './nibbles.ts'
import type { Reference } from './reference.ts'

export interface TrieReader {
  /** Valid until the next call. */
  get(key: Uint8Array): Uint8Array | undefined
}

export interface TrieRows extends TrieReader {
  /** The row is valid during the call only. */
  put(key: Uint8Array, row: Uint8Array): void
  remove(key: Uint8Array): void
  /** Removes a whole trie, where its rows need not be visited. */
  drop?(owner: Owner): void
  /**
   * Called before a row changes, once for each row of an update, in ascending order of keys. For a branch,
   * `nibbles` has a bit for each changed reference (1 << nibble); for a root's row it is 1. `before` has the
   * previous references by ascending nibble, undefined where there was none.
   */
  changed?(key: Uint8Array, nibbles: number, before: readonly (Reference | undefined)[]): void
}

/**
 * The key prefix of one trie. For a storage trie it is a byte and the account's address; for the accounts'
 * trie it is another byte, which sorts last.
 */
export type Owner = Uint8Array

export const ACCOUNTS: Owner = Uint8Array.of(2)
const STORAGE = 1
const STORAGE_OWNER_BYTES = 21
/** The last byte of a key. */
const BRANCH = 0x10
const ROOT = 0x11

export function storageOwner(address: Uint8Array): Owner {
  const owner = new Uint8Array(STORAGE_OWNER_BYTES)
  owner[0] = STORAGE
  owner.set(address, 1)
  return owner
}

/** Names the trie of a row's key, or of an owner, as a key of a map. */
export function ownerKey(key: Uint8Array): string {
  return key[0] === STORAGE ? addressKey(key, 1) : ''
}

/** With a leading 1, so many nibbles fit in a small integer of V8. */
const NUMBERED_NIBBLES_MAX = 7

/** Names a row within its trie, as a key of a map. Nearly all paths are short enough for a number, which is cheapest. */
export function pathOf(key: Uint8Array): number | string {
  if (isRootKey(key)) return 0
  const end = key.length - 1
  const from = key[0] === STORAGE ? STORAGE_OWNER_BYTES : ACCOUNTS.length
  if (end - from > NUMBERED_NIBBLES_MAX) return toHex(key, from, end)
  let path = 1
  for (let i = from; i < end; i++) path = (path << 4) | (key[i] as number)
  return path
}

/** The key of the root's reference. */
export function rootKey(owner: Owner): Uint8Array {
  const key = new Uint8Array(owner.length + 1)
  key.set(owner)
  key[owner.length] = ROOT
  return key
}

export function isRootKey(key: Uint8Array): boolean {
  return key[key.length - 1] === ROOT
}

/** The key of the branch at the first `nibbles` nibbles of `path` (packed). */
export function branchKey(owner: Owner, path: Uint8Array, nibbles: number): Uint8Array {
  const from = owner.length
  const key = new Uint8Array(from + nibbles + 1)
  // Loops, because `set` costs more for short keys.
  for (let i = 0; i < from; i++) key[i] = owner[i] as number
  for (let i = 0; i < nibbles; i++) key[from + i] = nibbleAt(path, i)
  key[from + nibbles] = BRANCH
  return key
}

/**
 * The key of a single reference: child `nibble` of the branch with this key, or the only reference of a
 * root's row.
 */
export function positionOf(key: Uint8Array, nibble: number): Uint8Array {
  if (isRootKey(key)) return key
  const position = new Uint8Array(key.length + 1)
  position.set(key)
  position[key.length - 1] = nibble
  position[key.length] = BRANCH
  return position
}
