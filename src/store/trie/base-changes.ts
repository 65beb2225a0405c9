/**
 * Computes the changes that make one range of a trie equal to the base state. In a first build the trie has no
 * leaves there. When a range is built again, the leaves that the base state lacks must also be removed.
 */
import { leavesFrom } from '#ethereum/chain/trie/leaves.ts'
import { ACCOUNTS, accountOfRow, storageOwner } from '#ethereum/chain/trie/rows.ts'
import { compareBytes, concatBytes, equalBytes } from '#base/lib/bytes.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import {
  afterAccount,
  compareEntries,
  type Entry,
  FIRST_KEY,
  HASH_BYTES,
  keyOf,
  NO_SLOT,
  type Range,
  splitKey,
} from '#store/base-state/entries.ts'
import { trieReader } from './block-trie.ts'

type Reads = Pick<ReadTx, 'get' | 'seek'>

const REMOVED = new Uint8Array(0)

interface Wanted {
  readonly part: 'storage' | 'accounts'
  /** The key before which the result must end. */
  readonly end: Uint8Array
  readonly leavesMax: number
}

/**
 * Returns the changes that make the trie's slots or accounts (`part`) equal to those of `base`, a range of
 * the base state. They are the entries of `base`, plus a removal (an empty value) for each leaf that only the
 * trie has. The result ends early if there are more than `leavesMax` entries or leaves.
 */
export function changesFromBase(tx: Reads, base: Range, { part, end, leavesMax }: Wanted): Range {
  const first = splitKey(base.from)
  let last = splitKey(compareBytes(end, base.to) < 0 ? end : base.to)

  // Takes the entries before `last`. If there are more than `leavesMax`, it moves `last` back to the first one left out.
  const take = (entries: Iterable<Entry>): Entry[] => {
    const taken: Entry[] = []
    for (const entry of entries) {
      if (compareEntries(entry, last) >= 0) break
      if (taken.length < leavesMax) taken.push(entry)
      else last = entry
    }
    return taken
  }

  const isStorage = part === 'storage'
  const wanted = take(base.entries.filter(({ slot }) => (isStorage ? slot.length > 0 : slot.length === 0)))
  const leaves = isStorage ? slotsFrom(tx, base.from) : accountsFrom(tx, first.account)
  const removals = take(startingAt(first, leaves))
  if (removals.length === 0) return { from: base.from, to: keyOf(last), entries: wanted }

  // Keep the first entry of each key. The sort is stable, so an entry of the base state wins over a removal.
  const entries = [...wanted, ...removals]
    .sort(compareEntries)
    .filter((entry, i, all) => i === 0 || compareEntries(entry, all[i - 1] as Entry) !== 0)
    .filter((entry) => compareEntries(entry, last) < 0)
  return { from: base.from, to: keyOf(last), entries }
}

/**
 * Returns the hash of the first account whose storage trie may have a slot at or after the hashed key `key`.
 */
export function firstStorageOwner(tx: Pick<ReadTx, 'seek'>, key: Uint8Array): Uint8Array | undefined {
  const owner = storageOwner(key.subarray(0, HASH_BYTES))

  // The key of each row of a storage trie begins with the prefix `owner`. If `key` lies after all slots of
  // its account, seek past that prefix.
  const isAfterAllSlots = equalBytes(key, afterAccount(key))
  const row = tx.seek('trie', isAfterAllSlots ? concatBytes(owner, Uint8Array.of(0xff)) : owner)
  return row && accountOfRow(row.key)
}

/** Yields a removal for each slot in the trie, from the hashed key `key` on. */
function* slotsFrom(tx: Reads, key: Uint8Array): Generator<Entry> {
  const first = splitKey(concatBytes(key, FIRST_KEY).subarray(0, 2 * HASH_BYTES))

  let account = firstStorageOwner(tx, key)
  while (account) {
    const slot = equalBytes(account, first.account) ? first.slot : FIRST_KEY
    for (const leaf of leavesFrom(trieReader(tx), storageOwner(account), slot))
      yield { account, slot: leaf.key, value: REMOVED }
    account = firstStorageOwner(tx, afterAccount(account))
  }
}

/** Yields a removal for each account in the trie, from the hash `account` on. */
function* accountsFrom(tx: Reads, account: Uint8Array): Generator<Entry> {
  for (const { key } of leavesFrom(trieReader(tx), ACCOUNTS, account))
    yield { account: key, slot: NO_SLOT, value: REMOVED }
}

/** Skips the entries that sort before `first`. */
function* startingAt(first: Omit<Entry, 'value'>, entries: Iterable<Entry>): Generator<Entry> {
  for (const entry of entries) if (compareEntries(entry, first) >= 0) yield entry
}
