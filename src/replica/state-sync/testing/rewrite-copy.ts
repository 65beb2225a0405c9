/**
 * Alters the complete copy of the state that state sync has downloaded, as if it had come from a source with
 * wrong values.
 */
import { assert } from '#base/lib/assert.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { compareEntries, END_KEY, type Entry, FIRST_KEY } from '#store/base-state/entries.ts'
import { putSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { addRange, readRange } from '#store/base-state/synced-state.ts'

export function rewriteCopy(copy: KeyValue, change: (entries: readonly Entry[]) => readonly Entry[]): void {
  const marker = reading(copy, readSyncMarker)
  assert(marker !== undefined, 'there must be synced state to alter')
  const { entries } = readRange(copy, { from: FIRST_KEY, packsMax: marker.packs })

  copy.clear('storage')
  copy.clear('hashes')
  copy.write((tx) => putSyncMarker(tx, { ...marker, next: FIRST_KEY, packs: 0 }))
  addRange(copy, { from: FIRST_KEY, to: END_KEY, entries: change(entries).toSorted(compareEntries) }, marker)
}
