/**
 * Guarded store reads for state sync, which runs concurrently with the applier: each checks that the synced
 * state still matches the store's chain.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { decodeState } from '#cluster/feed/fork-choice/machine-state.ts'
import { hasApplied, type StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { Snapshot } from '#store/store-view.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

/**
 * Runs `read` on a store snapshot for which the synced state is valid.
 * @throws Fault state-sync/not-ready during a multi-transaction commit, or if the synced state belongs to another
 *   chain
 */
export function withSyncedState<T>(
  store: Pick<Store, 'snapshot'>,
  read: (snapshot: Snapshot, mark: StateSyncMarker) => T,
): T {
  return inSnapshot(store, (snapshot) => {
    if (snapshot.baseMarker() !== undefined)
      throw notReady(
        'replica is based on a snapshot: fetch it with --snapshots peer:ADDRESS instead of --state-from',
      )
    const mark = snapshot.stateSyncMarker()
    if (mark === undefined) throw notReady('replica has no synced state for its chain')
    return read(snapshot, mark)
  })
}

/**
 * Keeps state that is known to be wrong from other members.
 * @throws Fault state-sync/not-ready
 */
export function requireTrusted(snapshot: Snapshot): void {
  if (!isTrusted(snapshot.repairMarker()))
    throw notReady('replica has found its state to be wrong, and has not repaired it yet')
}

/**
 * Checks that values read at `block` may be added to the synced state: the block must be on the same chain as
 * all blocks read before.
 * @throws Fault state-sync/not-ready
 */
export function requireApplied(store: Pick<Store, 'snapshot'>, block: BlockRef): void {
  withSyncedState(store, (snapshot, { since }) => {
    if (snapshot.isInGap(block.number))
      throw notReady(
        `state was read at block ${block.number}, which is in a gap of the feed: use a later block`,
      )
    if (block.number < since.number || !hasApplied(snapshot, block))
      throw notReady(`state was read at block ${describeBlock(block)}, which this replica has not applied`)
  })
}

/** Returns true if the store has read that two masters differ about a block, so that its own changes may be wrong. */
export function hasMismatch(snapshot: Snapshot): boolean {
  const stored = snapshot.machine()
  return stored !== undefined && decodeState(decodeFeedProgress(stored).machine).state.mismatch !== undefined
}

/** Creates the Fault state-sync/not-ready, which rejects a request that may succeed later. */
export function notReady(reason: string): Fault<'state-sync/not-ready'> {
  return new Fault('state-sync/not-ready', reason)
}
