/**
 * Advances ranges of the synced state to a later block by overlaying the store's local layer. The local layer
 * has every key that has changed since the sync, but is ordered by plain key. Its rows are therefore first
 * sorted by hash in an overlay table, and then merged into the ranges.
 */
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { compareBytes, concatBytes } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { ReadTx, Row, WriteTx } from '#io/storage/key-value.ts'
import {
  ACCOUNT_KEY_BYTES,
  ACCOUNT_VALUE_BYTES_MAX,
  encodeAccount,
  encodeSlot,
  SLOT_KEY_BYTES,
  Tag,
} from '#store/rows/rows.ts'
import { type DiffLayers, keysInLayers } from '#store/diff-layers/diff-layers.ts'
import { compareEntries, type Entry, keyOf, NO_SLOT, type Range, splitKey } from './entries.ts'

export const OVERLAY = 'changes'
/** The lowest tagged key (rows/rows.ts). */
export const FIRST_ROW: Uint8Array = concatBytes(Uint8Array.of(Tag.account), new Uint8Array(20))

const TABLES = [
  [Tag.account, 'accounts'],
  [Tag.slot, 'storage'],
] as const

export interface LocalRows {
  /** Tagged plain keys. An empty value means absent. */
  readonly rows: readonly Row[]
  /** The key at which the next page starts, or undefined on the last page. */
  readonly next: Uint8Array | undefined
}

/**
 * Reads one page of the keys in a store's tables and diff layers, starting at a tagged key, with their values
 * in `state`.
 */
export function readLocalRows(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  { state, diffLayers }: { readonly state: StateView; readonly diffLayers: DiffLayers },
  { from, rowsMax }: { readonly from: Uint8Array; readonly rowsMax: number },
): LocalRows {
  const merged: Uint8Array[] = []
  for (const [tag, table] of TABLES) {
    if (tag < (from[0] as number)) continue
    let row = tx.seek(table, (tag === from[0] ? from : FIRST_ROW).subarray(1))
    for (; row !== undefined && merged.length <= rowsMax; row = tx.next(table))
      merged.push(concatBytes(Uint8Array.of(tag), row.key))
  }
  const keys = [...merged, ...keysInLayers(diffLayers, from, rowsMax + 1)]
    .sort(compareBytes)
    .filter((key, i, all) => i === 0 || compareBytes(key, all[i - 1] as Uint8Array) !== 0)
  return {
    rows: keys.slice(0, rowsMax).map((key) => ({ key, value: readEncodedValue(state, key) })),
    next: keys[rowsMax],
  }
}

/**
 * Reads the value of a tagged key from `state` in its stored encoding. The result is empty if the key is
 * absent.
 */
export function readEncodedValue(state: StateView, tagged: Uint8Array): Uint8Array {
  const address = tagged.slice(1, ACCOUNT_KEY_BYTES)
  const out = new Uint8Array(ACCOUNT_BYTES)
  if (tagged[0] === Tag.slot) {
    state.slot(address, tagged.slice(ACCOUNT_KEY_BYTES), out)
    return encodeSlot(out.subarray(0, 32))
  }
  if (state.account(address, out) !== Lookup.found) return new Uint8Array(0)
  return encodeAccount(out.subarray(0, 8), out.subarray(8, 40), out.subarray(40))
}

/**
 * Writes rows with tagged plain keys to the overlay table, under their hashed keys.
 *
 * @throws Fault state-sync/malformed if a key or value has the wrong length
 */
export function putOverlay(tx: WriteTx, rows: readonly Row[]): void {
  for (const { key, value } of rows) {
    const [keyBytes, valueBytesMax] =
      key[0] === Tag.slot ? [SLOT_KEY_BYTES, 32] : [ACCOUNT_KEY_BYTES, ACCOUNT_VALUE_BYTES_MAX]
    if (key.length !== keyBytes || value.length > valueBytesMax)
      throw new Fault('state-sync/malformed', 'invalid state change: account or slot has the wrong length')
    const account = keccak256(key.subarray(1, ACCOUNT_KEY_BYTES))
    const slot = key[0] === Tag.slot ? keccak256(key.subarray(ACCOUNT_KEY_BYTES)) : NO_SLOT
    tx.put(OVERLAY, keyOf({ account, slot }), value)
  }
}

/**
 * Merges the overlay's values into a range. The result ends early if the overlay has more than `changesMax`
 * rows within the range.
 */
export function applyOverlay(tx: ReadTx, range: Range, changesMax: number): Range {
  const changes: Entry[] = []
  let { to } = range
  for (let row = tx.seek(OVERLAY, range.from); row && compareBytes(row.key, to) < 0; row = tx.next(OVERLAY)) {
    if (changes.length === changesMax) to = row.key.slice()
    else changes.push({ ...splitKey(row.key.slice()), value: row.value.slice() })
  }
  return withChanges({ ...range, to }, changes)
}

/** Merges sorted changes into a range, and drops the entries beyond its end. An empty value deletes its key. */
export function withChanges(range: Range, changes: readonly Entry[]): Range {
  if (changes.length === 0) return range
  const { to } = range
  const end = splitKey(to)
  // The sort is stable, so a change precedes the entry that it replaces.
  const entries = [...changes, ...range.entries]
    .sort(compareEntries)
    .filter((entry, i, all) => i === 0 || compareEntries(entry, all[i - 1] as Entry) !== 0)
    .filter((entry) => entry.value.length > 0 && compareEntries(entry, end) < 0)
  return { from: range.from, to, entries }
}
