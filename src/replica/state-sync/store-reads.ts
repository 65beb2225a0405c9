/**
 * Guarded store reads for state sync. The *synced state* is the copy of the full state that it downloads, and
 * is valid only if the blocks at which it was read are on the store's chain. The applier can change that
 * chain at any time, so each read checks this first.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { decodeState } from '#cluster/feed/fork-choice/machine-state.ts'
import { hasApplied, type StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

/**
 * Runs `read` on a store view for which the synced state is valid. `read` also gets the marker that records
 * how far the download has come, and at which blocks it has read.
 *
 * @throws Fault state-sync/not-ready if the store is based on a snapshot, while the applier is moving the
 * head in several transactions, or if the synced state belongs to another chain
 */
export function withSyncedState<T>(
  store: Pick<Store, 'view'>,
  read: (storeView: StoreView, mark: StateSyncMarker) => T,
): T {
  return withView(store, (storeView) => {
    if (storeView.baseMarker() !== undefined)
      throw notReady(
        'replica is based on a snapshot: fetch it with --snapshots peer:ADDRESS instead of --state-from',
      )
    const mark = storeView.stateSyncMarker()
    if (mark === undefined) throw notReady('replica has no synced state for its chain')
    return read(storeView, mark)
  })
}

/**
 * Checks that the store's state is not known to be wrong, before it is served to another member.
 * @throws Fault state-sync/not-ready
 */
export function requireTrusted(storeView: StoreView): void {
  if (!isTrusted(storeView.repairMarker()))
    throw notReady('replica has found its state to be wrong, and has not repaired it yet')
}

/**
 * Checks that values read at `block` may be added to the synced state. The block must be on the store's
 * chain, outside a gap, and not older than `since`, the oldest block at which the download may read.
 * @throws Fault state-sync/not-ready
 */
export function requireApplied(store: Pick<Store, 'view'>, block: BlockRef): void {
  withSyncedState(store, (storeView, { since }) => {
    if (storeView.isInGap(block.number))
      throw notReady(
        `state was read at block ${block.number}, which is in a gap of the feed: use a later block`,
      )
    if (block.number < since.number || !hasApplied(storeView, block))
      throw notReady(`state was read at block ${describeBlock(block)}, which this replica has not applied`)
  })
}

/**
 * Returns true if the feed has shown that two masters derived different deltas for one block. The delta that
 * the store has applied may then be the wrong one.
 */
export function hasMismatch(storeView: StoreView): boolean {
  const stored = storeView.machine()
  return stored !== undefined && decodeState(decodeFeedProgress(stored).machine).state.mismatch !== undefined
}

/** Creates the Fault state-sync/not-ready, which rejects a request that may succeed later. */
export function notReady(reason: string): Fault {
  return new Fault('state-sync/not-ready', reason)
}
