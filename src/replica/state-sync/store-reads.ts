/**
 * Guarded store reads for state sync, which runs concurrently with the applier: each checks that the synced
 * state still matches the store's chain.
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
 * Runs `read` on a store view for which the synced state is valid.
 * @throws Fault state-sync/not-ready during a multi-transaction commit, or if the synced state belongs to another
 *   chain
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
 * Checks that values read at `block` may be added to the synced state: the block must be on the same chain as
 * all blocks read before.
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

/** Returns true if the store has read that two masters differ about a block, so that its own changes may be wrong. */
export function hasMismatch(storeView: StoreView): boolean {
  const stored = storeView.machine()
  return stored !== undefined && decodeState(decodeFeedProgress(stored).machine).state.mismatch !== undefined
}

/** Creates the Fault state-sync/not-ready, which rejects a request that may succeed later. */
export function notReady(reason: string): Fault {
  return new Fault('state-sync/not-ready', reason)
}
