/**
 * The whole state as one sorted list: each account by the hash of its address, followed by its slots by their
 * hashes. The key of an account has 32 bytes, and that of a slot 64. So one key says how far a copy has come.
 */
import { assert } from '#lib/assert.ts'
import { compareBytes, concatBytes, equalBytes } from '#lib/bytes.ts'

export const HASH_BYTES = 32
export const FIRST_KEY: Uint8Array = new Uint8Array(HASH_BYTES)
/** Behind all keys. */
export const END_KEY: Uint8Array = new Uint8Array(2 * HASH_BYTES + 1).fill(0xff)
/** The `slot` of an account's own entry. */
export const NO_SLOT: Uint8Array = new Uint8Array(0)

export interface Entry {
  readonly account: Uint8Array
  readonly slot: Uint8Array
  /** As in the tables of state (rows/rows.ts). Empty only in a change that removes the entry. */
  readonly value: Uint8Array
}

/** All entries from the key `from` up to, but without, the key `to`. */
export interface Range {
  readonly from: Uint8Array
  readonly to: Uint8Array
  readonly entries: readonly Entry[]
}

export function keyOf({ account, slot }: Pick<Entry, 'account' | 'slot'>): Uint8Array {
  return concatBytes(account, slot)
}

/** Views of `key`. */
export function splitKey(key: Uint8Array): Pick<Entry, 'account' | 'slot'> {
  return { account: key.subarray(0, HASH_BYTES), slot: key.subarray(HASH_BYTES) }
}

export function compareEntries(a: Omit<Entry, 'value'>, b: Omit<Entry, 'value'>): number {
  return (a.account === b.account ? 0 : compareBytes(a.account, b.account)) || compareBytes(a.slot, b.slot)
}

export function isKey(key: Uint8Array): boolean {
  return key.length === HASH_BYTES || key.length === 2 * HASH_BYTES || isEnd(key)
}

export function isEnd(key: Uint8Array): boolean {
  return equalBytes(key, END_KEY)
}

/** The hash that follows `hash`. */
export function nextHash(hash: Uint8Array): Uint8Array {
  const at = hash.findLastIndex((byte) => byte < 0xff)
  assert(at >= 0, 'nothing follows the highest hash')
  return hash.with(at, (hash[at] as number) + 1).fill(0, at + 1)
}

/** The share of all account hashes that is below `key`. It is 1 only at the end. */
export function shareBelow(key: Uint8Array): number {
  return isEnd(key) ? 1 : key.slice(0, 4).reduce((sum, byte) => 256 * sum + byte, 0) / 2 ** 32
}
