/**
 * Rebases a store onto a newer snapshot. The store has its own (*local*) rows for the keys that blocks have
 * changed, and reads all other keys from the snapshot. One transaction switches to the new snapshot, by
 * rewriting the *base marker*, the row that names it. A *sweep* then deletes, in small steps, every local row
 * whose value the snapshot also has. No step changes the result of a read, so the sweep can stop at any
 * point.
 *
 * Keys here are *tagged*: a byte for the kind (account or slot) precedes the hashed key.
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
import { type BaseSnapshot, putBaseMarker, readBaseMarker } from './base-marker.ts'
import type { ReadKey } from './lookup.ts'

export interface SweepOptions {
  readonly chunks: (id: string) => ReadKey
  /** Called after each row. Returning false ends the step. */
  readonly shouldContinue: () => boolean
}

/**
 * Makes a snapshot the store's base state and restarts the sweep at `next`. Its block must be finalized and
 * canonical. It must not be older than the marker's `sweptAt`, or it could lack changes whose rows an earlier
 * sweep has deleted.
 */
export function setBaseSnapshot(
  tx: WriteTx,
  { id, block, isVerified = false }: BaseSnapshot,
  next = withTag(Tag.account, FIRST_KEY),
): void {
  assert(
    block.number >= (readBaseMarker(tx)?.sweptAt ?? 0),
    'a new base snapshot must not be older than the swept rows',
  )

  // If the old base was found to be wrong, record that it has been replaced.
  trustNewBase(tx)
  putBaseMarker(tx, { id, block, isVerified, sweptAt: block.number, next })
}

/** Runs one step of the sweep, and records in the base marker where the next step resumes. */
export function sweep(
  tx: WriteTx,
  { status, cache }: { readonly status: Readonly<Status>; readonly cache: DiffLayerCache },
  { chunks, shouldContinue }: SweepOptions,
): void {
  const marker = readBaseMarker(tx)
  if (marker === undefined || marker.next.length === 0) return

  // Skip the sweep while the trie is being built, because the trie may hold values of an older base that only the
  // local rows can correct. The sweep after the next rebase deletes those rows.
  if (readTrie(tx, status).kind === 'building')
    return putBaseMarker(tx, { ...marker, next: new Uint8Array(0) })

  const read = chunks(marker.id)
  const diffLayers = cache.at(tx, status)

  // Treat the blocks up to `historyFrom`, the start of the state history, as finalized too, because they
  // cannot be undone.
  const finalized = statePosition(Math.max(status.heads.finalized.number, status.historyFrom), status, {
    diffLayers,
    hasPartialState: true,
  })

  // Keep the row of a key that changed above the finalized block, because undoing that block needs it. Also
  // keep the row of a key that has a change in a diff layer (a block not yet merged into the tables), because
  // merging that layer would write the row again.
  const isFinalized = (key: Uint8Array): boolean =>
    valueBeforeLayers(diffLayers, key) === undefined &&
    valueBefore(tx, 'history', historyKey(key, 0), finalized) === undefined

  // Keep the row of a non-zero slot if a block has ever cleared its account's storage. The store ignores the
  // snapshot's slots of such an account, so the slot would read as zero without its row.
  const isHidden = ({ key, value }: Row): boolean =>
    key[0] === Tag.slot && value.length > 0 && clearedAt(tx, status, accountIn(key)) !== undefined

  let { sweptAt } = marker
  let row = rowFrom(tx, marker.next)
  while (row !== undefined) {
    const snapshotValue = isFinalized(row.key) && !isHidden(row) ? read(row.key.subarray(1)) : undefined
    if (snapshotValue !== undefined && equalBytes(snapshotValue, row.value)) {
      tx.remove(tableOf(row.key), row.key.subarray(1))
      sweptAt = Math.max(sweptAt, finalized.number)
    }

    row = rowFrom(tx, concatBytes(row.key, Uint8Array.of(0)))
    if (!shouldContinue()) break
  }

  putBaseMarker(tx, { ...marker, sweptAt, next: row?.key ?? new Uint8Array(0) })
}

/** Returns a copy of the first state row at or after a tagged key. */
function rowFrom(tx: WriteTx, tagged: Uint8Array): Row | undefined {
  const row = tx.seek(tableOf(tagged), tagged.slice(1))
  if (row !== undefined) return { key: concatBytes(tagged.slice(0, 1), row.key), value: row.value.slice() }

  // After the last account, continue with the first slot.
  return tagged[0] === Tag.account ? rowFrom(tx, Uint8Array.of(Tag.slot, 0)) : undefined
}
