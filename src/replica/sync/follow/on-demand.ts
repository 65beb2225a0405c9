/**
 * The life cycle of an on-demand replica's store (docs/decisions/0107). It starts at the head of a complete
 * replica, and drops its state at a size limit (compaction.ts). Whenever it cannot continue on the feed, it
 * *starts over*: it discards its content, and moves to the head of a complete replica again.
 *
 * Invariant: a key without a row has not changed since the start block. Rows are therefore deleted only all
 * at once, in the transaction that moves the start block.
 */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { isEnd } from '#store/base-state/entries.ts'
import type { FetchJoinPoint } from '#store/base-state/join-point.ts'
import { withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import type { ApplierDeps } from './applier.ts'
import type { FollowDeps } from './follow-feed.ts'
import { requireFeed } from './starting-point.ts'

/**
 * A store that is fewer than this many records behind catches up instead of starting over, and so keeps the
 * state that it has.
 */
const RESUME_RECORDS_MAX = 256
/**
 * How long a store that cannot continue waits for a complete replica, before the process restarts to read the
 * whole feed.
 */
export const PEER_WAIT_MS = 300_000
/**
 * The faults after which the store starts over. `replica/reorg-too-deep` is a reorg that removes its start
 * block.
 */
export const START_OVER_CODES: readonly FaultCode[] = [
  'replica/reorg-too-deep',
  'feed/too-old',
  'replica/incomplete-batch',
]

interface Deps extends FollowDeps, Pick<ApplierDeps, 'moved'> {
  readonly feed: RecordLog
  readonly fetchJoinPoint: FetchJoinPoint
}

/**
 * Moves the store to the head of a complete replica, unless it is near the feed's end. If none responds, the store
 * stays where it is, provided that it can continue from there.
 *
 * @param stuckSinceMs when the store failed with one of {@link START_OVER_CODES}
 * @throws Fault state-sync/no-source, feed/foreign, store/*, and options/invalid for the store of a complete replica
 */
export async function joinAtHead(
  {
    stuckSinceMs,
    genesisPath,
  }: { readonly stuckSinceMs?: number | undefined; readonly genesisPath?: string | undefined },
  { store, feed, fetchJoinPoint, sharedStatus, clock, log, moved, markDamaged }: Deps,
  signal: AbortSignal,
): Promise<void> {
  const identity = store.identity()
  const { first, next } = await feed.bounds()
  if (identity && withView(store, isOfCompleteReplica))
    throw new Fault(
      'options/invalid',
      '--datadir holds the full state, which --state on-demand would discard: omit one of the two, or delete the directory',
    )

  // Leave a store of another feed alone. `prepareStore` rejects it later.
  if (identity && identity.feed !== (await feed.identity())) return

  // Find out whether the store could continue on the feed from where it is. An empty store must not read a
  // feed that starts at genesis, because it would load the full state.
  const { position = 0, sequence = 0 } = identity ? withView(store, (storeView) => storeView) : {}
  const isNextRecordOnFeed = position >= first
  const wouldLoadGenesis = identity === undefined && genesisPath !== undefined
  const canContinue = stuckSinceMs === undefined && isNextRecordOnFeed && !wouldLoadGenesis

  const isNearFeedEnd = next - position < RESUME_RECORDS_MAX
  if (identity && canContinue && isNearFeedEnd) return

  // Fetch a complete replica's head as a join point. It must not lie before the feed's oldest record
  // (`first`), nor behind the store, whose position counts only up to the feed's end (`next`).
  const positionMin = Math.max(first, Math.min(position, next))
  const point = await fetchJoinPoint(positionMin, signal).catch((error) => {
    if (!(error instanceof Fault)) throw error
    if (canContinue) return log.info('reading the feed without a join point', { reason: error.message })

    // The store cannot continue, so throw, and the caller retries. The last resort is a new store that reads
    // the whole feed. It is chosen only if the feed is untrimmed, there was no complete replica to ask
    // (`tried` is 0), and the store has been stuck for `PEER_WAIT_MS`.
    const isFeedTrimmed = first > 0
    const isReplicaKnown = error.detail['tried'] !== 0
    if (isFeedTrimmed || isReplicaKnown) throw error
    if (clock.nowMs() < (stuckSinceMs ?? 0) + PEER_WAIT_MS) throw error

    const reason = 'the store cannot continue on the feed, and no complete replica is known'
    markDamaged?.(reason)
    throw new Fault('store/damaged', `${reason}: the next start rebuilds it`)
  })
  if (!point) return
  await requireFeed(point, feed)

  log.info('starting at the head of a complete replica', { block: describeBlock(point.header) })
  if (identity === undefined) return store.initialise(point.identity, point)

  // Replace the store's content. Announce the commit's sequence number first, so that other threads stop
  // reusing their views of the old content, and afterwards make them reload the forks. `reserve` allows the
  // write on a low disk. If the replica is serving already, report the head's move as a `cut`, which does not
  // list the blocks in between.
  sharedStatus.setSequence(sequence + 1)
  store.commit((writer) => writer.replaceWith(point), 'reserve')
  sharedStatus.incrementForksRevision()
  if (sharedStatus.isReady()) moved([], [{ position: point.joined.position - 1, change: 'cut' }])
}

/** Returns true if a store has the full state: from genesis, from a snapshot, or from a completed state sync. */
function isOfCompleteReplica(storeView: StoreView): boolean {
  if (!storeView.hasPartialState || storeView.baseMarker() !== undefined) return true
  const mark = storeView.stateSyncMarker()
  return mark !== undefined && isEnd(mark.next)
}
