/**
 * Verifies a store that started without a state, once state sync has downloaded a full copy (the *synced
 * state*). The store's own (*local*) rows have every key that blocks have changed since its start block. The
 * check overlays the synced state with these rows, and recomputes the head's state root in one pass.
 */
import { equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { reading } from '#base/io/storage/key-value.ts'
import type { StoreView } from '#store/store-view.ts'
import type { CheckDeps, CheckResult } from '#store/trie/check.ts'
import { difference } from '#store/trie/check-trie.ts'
import { computeStateRoot } from '#store/trie/compute-root.ts'
import type { BaseSources } from './base-layers.ts'
import { readRange } from './synced-state.ts'
import { type Entry, FIRST_KEY, isEnd, fractionBelow } from './entries.ts'
import { FIRST_ROW, applyOverlay, putOverlay } from './local-layer.ts'

const ROWS_AT_ONCE = 10_000
const PACKS_AT_ONCE = 256

/**
 * Compares the recomputed state root with the head's header, and checks that the code of every contract is
 * stored.
 *
 * @throws Fault check/incomplete if state sync has not finished
 */
export function checkSyncedState(
  storeView: StoreView,
  copy: BaseSources['copy'],
  deps: CheckDeps,
): CheckResult {
  const block = storeView.heads.head.number
  if (storeView.isInGap(block))
    throw new Fault('check/incomplete', 'cannot check a store within a gap: let the replica catch up first')

  const state = storeView.stateAt(block)
  const result = computeStateRoot(
    entriesAtHead(storeView, copy, deps),
    (hash) => state.code(hash) !== undefined,
  )
  if (result.kind === 'differs') return result

  const expected = storeView.header(block)?.stateRoot as Uint8Array
  if (!equalBytes(result.root, expected))
    return difference(`the state root of block ${block}`, expected, result.root)
  return { ...result, kind: 'equal', block }
}

/** Yields all entries of the state at the head in key order: the synced state, overlaid with the local rows. */
function* entriesAtHead(storeView: StoreView, copy: BaseSources['copy'], deps: CheckDeps): Generator<Entry> {
  const marker = storeView.stateSyncMarker()
  if (copy === undefined || marker === undefined || !isEnd(marker.next))
    throw new Fault(
      'check/incomplete',
      'cannot check a partial-state store before state sync is complete: let the replica finish with --state sync or --state-from',
    )

  // Copy the local rows to an overlay in the scratch store.
  const scratch = deps.scratch()
  for (let from: Uint8Array | undefined = FIRST_ROW; from !== undefined;) {
    const { rows, next } = storeView.localRows(storeView.heads.head.number, { from, rowsMax: ROWS_AT_ONCE })
    scratch.write((tx) => putOverlay(tx, rows))
    from = next
  }

  // Read the synced state range by range, and apply the overlay to each.
  for (let from = FIRST_KEY; !isEnd(from);) {
    const synced = readRange(copy, { from, packsMax: PACKS_AT_ONCE })
    const range = reading(scratch, (tx) => applyOverlay(tx, synced, ROWS_AT_ONCE))
    yield* range.entries
    from = range.to
    deps.onProgress(fractionBelow(from), 1)
  }
}
