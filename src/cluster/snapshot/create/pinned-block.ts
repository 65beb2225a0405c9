/**
 * Pins one block of a running store while a snapshot of it is taken. Each read is a short transaction that
 * first checks that the block is still canonical.
 */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { decodeState } from '#cluster/feed/fork-choice/machine-state.ts'
import { isEnd } from '#store/base-state/entries.ts'
import type { JoinPoint } from '#store/base-state/join-point.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import { commonAncestorNumber, readPlan } from '#store/progress/commit-plan.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

export interface PinnedBlock {
  readonly point: JoinPoint
  /**
   * Runs `read` in a short transaction.
   * @throws Fault snapshot/aborted if the pinned block is no longer valid
   */
  read<T>(read: (view: StoreView) => T): T
}

/**
 * Pins the store's head, the only block for which the store has the fork-choice state.
 * @throws Fault snapshot/not-ready
 */
export function pinHead(store: Pick<Store, 'view'>): PinnedBlock {
  const point = withView(store, pointOf)
  const { number, hash } = point.header
  return {
    point,
    read: (read) =>
      withView(store, (view) => {
        // Allow reads during a reorg that takes several transactions, which the store records in a commit
        // plan. Each of those transactions leaves complete blocks, so the blocks below the fork point can be
        // read. Refuse reads while the replica catches up in several transactions, for which there is no
        // plan.
        const plan = readPlan(view)
        if (view.catchingUpTo !== undefined && plan === undefined)
          throw storeMoved('replica is in the middle of a catch-up batch')

        // Abort even if the block was reorged out only briefly, which `removedFrame` shows, because the store
        // retains the frames of removed blocks. A store that is restored from the snapshot would replay that
        // reorg, and it cannot undo the block at which it starts.
        const willBeUndone = plan !== undefined && commonAncestorNumber(plan) < number
        if (willBeUndone || view.hashAt(number) !== hash || removedFrame(view, hash) !== undefined)
          throw storeMoved(`block ${describeBlock(point.header)} was reorged out`)

        return read(view)
      }),
  }
}

/** Returns the join point at the store's head, after checking that the store is fit for a snapshot. */
function pointOf(view: StoreView): JoinPoint {
  if (view.holds !== 'all')
    throw new Fault(
      'store/part',
      `a store with --serve ${view.holds} has only part of the data: take the snapshot from another replica`,
    )
  if (view.machine() === undefined)
    throw notReady('store has not read a feed: pass the --datadir of a replica')
  if (view.catchingUpTo !== undefined || view.isInGap(view.heads.head.number))
    throw notReady('replica is catching up')
  if (readForkChoiceState(view).mismatch !== undefined)
    throw notReady('masters differ about a block, so the state may be wrong: start a new generation')

  // Require the full state. A store that began after genesis has only the keys that have changed since. It
  // gets the others from a snapshot (`baseMarker`), or from a state sync that has reached the last key.
  const syncMarker = view.stateSyncMarker()
  const hasFinishedSync = syncMarker && isEnd(syncMarker.next)
  if (view.hasPartialState && !view.baseMarker() && !hasFinishedSync)
    throw notReady(
      'replica does not have the full state: let state sync finish (--state sync or --state-from)',
    )
  if (!isTrusted(view.repairMarker()))
    throw notReady("replica's state does not match its state root: wait until it has been repaired")

  const point = view.joinPoint()
  if (point === undefined) throw notReady('store has too many non-canonical blocks')
  return point
}

/** Decodes the store's fork-choice state. */
export function readForkChoiceState(view: StoreView) {
  return decodeState(decodeFeedProgress(view.machine() as Uint8Array).machine).state
}

/** Creates the Fault snapshot/not-ready, which reports why no snapshot can be taken at the moment. */
export function notReady(reason: string): Fault {
  return new Fault('snapshot/not-ready', `cannot take a snapshot now: ${reason}`)
}

/** Creates the Fault snapshot/aborted, which reports that the store changed under a snapshot in progress. */
export function storeMoved(reason: string): Fault {
  return new Fault('snapshot/aborted', `snapshot aborted: ${reason}`)
}
