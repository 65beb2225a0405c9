/**
 * Lists the state after one block in key order, a range at a time. Each range is read from a view of its own,
 * so a pass over the whole state needs no long read transaction, only the history of the blocks since.
 *
 * A range merges three sorted sources. The base state is overlaid with the state tables, and those with the
 * keys that are in a diff layer or in later history, each of which is looked up like any historical read.
 */
import { compareBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import type { BaseLayers } from './base-state/base-layers.ts'
import {
  compareEntries,
  END_KEY,
  type Entry,
  HASH_BYTES,
  keyOf,
  type Range,
  splitKey,
  withChanges,
} from './base-state/entries.ts'
import { clearedAt } from './cleared-storage.ts'
import { SortedChanges } from './diff-layers/diff-layers.ts'
import { localValue, type StatePosition } from './flat-state.ts'
import { keysInSegment, segmentsAfter } from './history/segments.ts'
import { tableOf, Tag, withTag } from './rows/rows.ts'

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

export interface WantedRange {
  readonly from: Uint8Array
  /** The most entries that any one source adds to the range. */
  readonly entriesMax: number
}

/**
 * Reads the accounts and slots at `position`, from the hashed key `from` on.
 *
 * @param base the base state of a partial-state store, all of which must have been read at or before `position`
 * @returns undefined if that part of the base state is unavailable
 * @throws Fault state-sync/malformed
 */
export function readStateRange(
  tx: Reads,
  position: StatePosition,
  { from, entriesMax, base }: WantedRange & { readonly base: BaseLayers | undefined },
): Range | undefined {
  if (position.sealed !== undefined) {
    const range = readStateRange(tx, { ...position, sealed: undefined }, { from, entriesMax, base })
    return range && position.sealed.history.rangeAt(position.sealed.number, range, entriesMax)
  }

  const below = base ? base.range(from, entriesMax) : { to: END_KEY, entries: [] }
  if (below === undefined) return undefined

  // Takes the items of one source that lie in the range, and ends the range early if there are too many.
  let { to } = below
  const take = <T>(items: Iterable<T>, keyIn: (item: T) => Uint8Array): T[] => {
    const taken: T[] = []
    for (const item of items) {
      const key = keyIn(item)
      if (compareBytes(key, from) < 0) continue
      if (taken.length === entriesMax && compareBytes(key, to) < 0) to = key
      if (compareBytes(key, to) >= 0) break
      taken.push(item)
    }
    return taken
  }

  const changed: Uint8Array[] = []
  const stored: Entry[] = []
  for (const first of [withTag(Tag.slot, from), withTag(Tag.account, from.subarray(0, HASH_BYTES))]) {
    for (const { key, value } of take(rowsFrom(tx, first), ({ key }) => key))
      stored.push({ ...splitKey(key), value })
    for (const keys of changedKeys(tx, position, first))
      for (const key of take(ofSameKind(first, keys), (tagged) => tagged.subarray(1))) changed.push(key)
  }

  // Look up the changed keys. One that the store has no value for at this block is a slot of storage that was
  // cleared and written later, so it has the value of the base state, and its row does not count.
  const lookedUp: Entry[] = []
  const writtenLater = new Set<string>()
  for (const tagged of changed) {
    const key = tagged.subarray(1)
    if (compareBytes(key, to) >= 0) continue

    const value = localValue(tx, position, tagged)
    if (value === undefined) writtenLater.add(toHex(key))
    else lookedUp.push({ ...splitKey(key), value })
  }
  const rows = writtenLater.size === 0 ? stored : stored.filter((row) => !writtenLater.has(toHex(keyOf(row))))

  const end = splitKey(to)
  const isHidden = ({ account, slot }: Entry): boolean =>
    slot.length > 0 && (clearedAt(tx, position, account) ?? Number.POSITIVE_INFINITY) <= position.number
  const isCut = to !== below.to
  const entries = below.entries.filter((one) => !isHidden(one) && !(isCut && compareEntries(one, end) >= 0))
  return withChanges({ from, to, entries }, [...lookedUp, ...rows])
}

/** Yields copies of the rows of the table that has this tagged key, from that key on. */
function* rowsFrom(tx: Reads, first: Uint8Array) {
  const table = tableOf(first)
  for (let row = tx.seek(table, first.subarray(1)); row !== undefined; row = tx.next(table))
    yield { key: row.key.slice(), value: row.value.slice() }
}

/**
 * Yields sorted lists of tagged keys from `first` on. Together they have every key whose row in the tables may
 * not be its value at `position`.
 */
function* changedKeys(
  tx: Reads,
  position: StatePosition,
  first: Uint8Array,
): Generator<Iterable<Uint8Array>> {
  yield keysOf(new SortedChanges(position.diffLayers, first))
  if (position.number >= position.head) return
  for (const segment of segmentsAfter(tx, position.number)) yield keysInSegment(tx, segment, first)
}

function* keysOf(changes: SortedChanges): Generator<Uint8Array> {
  for (let change = changes.peek(); change !== undefined; change = changes.next()) yield change.key
}

/** Yields each of the sorted tagged keys once, for as long as they have the tag of `first`. */
function* ofSameKind(first: Uint8Array, keys: Iterable<Uint8Array>): Generator<Uint8Array> {
  let last: Uint8Array | undefined
  for (const key of keys) {
    if (key[0] !== first[0]) return
    if (last === undefined || !equalBytes(key, last)) yield key
    last = key
  }
}
