/**
 * Key order of state sync. The full state is one sorted list of entries: each account by the hash of its
 * address, followed by its slots by their hashes. An account key has 32 bytes and a slot key has 64, so a
 * single key can describe the progress of a sync.
 */
import { assert } from '#base/lib/assert.ts'
import { compareBytes, concatBytes, equalBytes } from '#base/lib/bytes.ts'

export const HASH_BYTES = 32
export const FIRST_KEY: Uint8Array = new Uint8Array(HASH_BYTES)
/** A key that sorts after all real keys. */
export const END_KEY: Uint8Array = new Uint8Array(2 * HASH_BYTES + 1).fill(0xff)
/** The `slot` of an account's own entry. */
export const NO_SLOT: Uint8Array = new Uint8Array(0)

/** An account or a slot of the state. `account` and `slot` are hashes. */
export interface Entry {
  readonly account: Uint8Array
  readonly slot: Uint8Array
  /** Encoded as in the state tables (rows/rows.ts). Empty only in a change that deletes the entry. */
  readonly value: Uint8Array
}

/** All entries from the key `from` (inclusive) to the key `to` (exclusive). */
export interface Range {
  readonly from: Uint8Array
  readonly to: Uint8Array
  readonly entries: readonly Entry[]
}

/** Returns an entry's key: the account hash, followed by the slot hash if it has one. */
export function keyOf({ account, slot }: Pick<Entry, 'account' | 'slot'>): Uint8Array {
  return concatBytes(account, slot)
}

/** Splits a key into its account hash and slot hash. Both are views of `key`. */
export function splitKey(key: Uint8Array): Pick<Entry, 'account' | 'slot'> {
  return { account: key.subarray(0, HASH_BYTES), slot: key.subarray(HASH_BYTES) }
}

/** Compares two entries by their keys, like `compareBytes`. */
export function compareEntries(a: Omit<Entry, 'value'>, b: Omit<Entry, 'value'>): number {
  const byAccount = a.account === b.account ? 0 : compareBytes(a.account, b.account)
  return byAccount || compareBytes(a.slot, b.slot)
}

/** Reports whether `key` has the length of an account or slot key, or is `END_KEY`. */
export function isKey(key: Uint8Array): boolean {
  return key.length === HASH_BYTES || key.length === 2 * HASH_BYTES || isEnd(key)
}

/** Reports whether `key` is `END_KEY`. */
export function isEnd(key: Uint8Array): boolean {
  return equalBytes(key, END_KEY)
}

/** Returns a key that sorts after the account of `key` and all its slots, and before the next account. */
export function afterAccount(key: Uint8Array): Uint8Array {
  const after = END_KEY.slice()
  after.set(key.subarray(0, HASH_BYTES))
  return after
}

/** Returns `hash` plus one, as a big-endian number. It must not be the highest hash. */
export function nextHash(hash: Uint8Array): Uint8Array {
  const at = hash.findLastIndex((byte) => byte < 0xff)
  assert(at >= 0, 'the highest hash has no successor')
  return hash.with(at, (hash[at] as number) + 1).fill(0, at + 1)
}

/**
 * Returns the fraction of the account hash space that lies below `key`. The result is 1 only for `END_KEY`.
 */
export function fractionBelow(key: Uint8Array): number {
  if (isEnd(key)) return 1

  const firstWord = key.slice(0, 4).reduce((sum, byte) => 256 * sum + byte, 0)
  return firstWord / 2 ** 32
}

/** Merges sorted changes into a range, and drops the entries beyond its end. An empty value deletes its key. */
export function withChanges(range: Range, changes: readonly Entry[]): Range {
  if (changes.length === 0) return range

  const { to } = range
  const end = splitKey(to)
  // Keep only the first entry of each key. That is the change, if there is one, because the sort is stable.
  const entries = [...changes, ...range.entries]
    .sort(compareEntries)
    .filter((entry, i, all) => i === 0 || compareEntries(entry, all[i - 1] as Entry) !== 0)
    .filter((entry) => entry.value.length > 0 && compareEntries(entry, end) < 0)
  return { from: range.from, to, entries }
}
