/**
 * Rebases a store's local layer onto a newer snapshot. One transaction switches to the new snapshot. A sweep
 * then deletes, in small steps, every local row whose value the snapshot also has. No step changes the result
 * of a read, so the sweep can stop at any point.
 */
import { assert } from '#base/lib/assert.ts'
import { concatBytes, equalBytes } from '#base/lib/bytes.ts'
import type { Row, WriteTx } from '#base/io/storage/key-value.ts'
import { trustNewBase } from '#store/base-state/repair-marker.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { clearedAt } from '#store/cleared-storage.ts'
import { historyKey, valueBefore } from '#store/history/segments.ts'
import { statePosition } from '#store/flat-state.ts'
import type { Status } from '#store/meta.ts'
import { accountIn, tableOf, Tag, withTag } from '#store/rows/rows.ts'
import { valueBeforeLayers, type DiffLayerCache } from '#store/diff-layers/diff-layers.ts'
import { readTrie } from '#store/trie/trie-status.ts'
import { type BaseMarker, putBaseMarker, readBaseMarker } from './base-marker.ts'
import type { ReadKey } from './lookup.ts'

export interface SweepOptions {
  readonly chunks: (id: string) => ReadKey
  /** Called after each row. Returning false ends the step. */
  readonly shouldContinue: () => boolean
}

/**
 * Makes a snapshot the store's base layer and restarts the sweep at `next`. Its block must be finalized and
 * canonical.
 */
export function setBaseSnapshot(
  tx: WriteTx,
  { id, block }: Pick<BaseMarker, 'id' | 'block'>,
  next = withTag(Tag.account, FIRST_KEY),
): void {
  assert(
    block.number >= (readBaseMarker(tx)?.sweptAt ?? 0),
    'a new base snapshot must not be older than the swept rows',
  )
  trustNewBase(tx)
  putBaseMarker(tx, { id, block, sweptAt: block.number, next })
}

/** Runs one step of the sweep, and records in the base marker where the next step resumes. */
export function sweep(
  tx: WriteTx,
  { status, cache }: { readonly status: Readonly<Status>; readonly cache: DiffLayerCache },
  { chunks, shouldContinue }: SweepOptions,
): void {
  const marker = readBaseMarker(tx)
  if (marker === undefined || marker.next.length === 0) return
  // A trie that is being built may hold values of an older base, which only the local rows can correct. The next
  // rebase sweeps them.
  if (readTrie(tx, status).kind === 'building')
    return putBaseMarker(tx, { ...marker, next: new Uint8Array(0) })
  const read = chunks(marker.id)
  const diffLayers = cache.at(tx, status)
  const finalized = statePosition(Math.max(status.heads.finalized.number, status.historyFrom), status, {
    diffLayers,
    hasPartialState: true,
  })
  // Undo needs the row of a key that changed above the finalized block, and a key in a diff layer would get
  // its row back at the next merge.
  const isFinalized = (key: Uint8Array): boolean =>
    valueBeforeLayers(diffLayers, key) === undefined &&
    valueBefore(tx, 'history', historyKey(key, 0), finalized) === undefined
  // A marker of cleared storage hides the snapshot's slots, so without its row a slot would be zero.
  const isHidden = ({ key, value }: Row): boolean =>
    key[0] === Tag.slot && value.length > 0 && clearedAt(tx, status, accountIn(key)) !== undefined
  let { sweptAt } = marker
  let row = rowFrom(tx, marker.next)
  for (let isOn = true; row !== undefined && isOn; isOn = shouldContinue()) {
    const below = isFinalized(row.key) && !isHidden(row) ? read(row.key.subarray(1)) : undefined
    if (below !== undefined && equalBytes(below, row.value)) {
      tx.remove(tableOf(row.key), row.key.subarray(1))
      sweptAt = Math.max(sweptAt, finalized.number)
    }
    row = rowFrom(tx, concatBytes(row.key, Uint8Array.of(0)))
  }
  putBaseMarker(tx, { ...marker, sweptAt, next: row?.key ?? new Uint8Array(0) })
}

/** Returns a copy of the first state row at or after a tagged key. */
function rowFrom(tx: WriteTx, tagged: Uint8Array): Row | undefined {
  const row = tx.seek(tableOf(tagged), tagged.slice(1))
  if (row !== undefined) return { key: concatBytes(tagged.slice(0, 1), row.key), value: row.value.slice() }
  return tagged[0] === Tag.account ? rowFrom(tx, Uint8Array.of(Tag.slot, 0)) : undefined
}
