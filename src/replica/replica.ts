/**
 * The replica: a store that one thread fills from the feed, and from which other threads serve JSON-RPC.
 * Start reading here. The threads share only the store, a status in shared memory, and messages.
 *
 * The applier thread runs `runApplier` below, and is the only writer. A block takes this path:
 * 1. `sync/follow/follow-feed.ts` receives its records from the feed.
 * 2. `sync/follow/applier.ts` passes them through fork choice.
 * 3. `sync/follow/commit-writer.ts` commits the block.
 * 4. `moved`, below, notifies the RPC threads (`rpc/server/applier-client.ts`).
 * 5. `rpc/server/replica-link.ts` reports the new head to the gateways.
 *
 * Each RPC thread runs `startRpcService` (`rpc/server/rpc-service.ts`). A request takes this path:
 * 1. It arrives over a gateway's link, and `rpc/batch/rpc-handler.ts` parses it.
 * 2. `rpc/batch/batch-execution.ts` binds it to one block.
 * 3. `rpc/call/run-call.ts` runs each call's handler from `rpc/methods/`.
 *
 * The replica's own port is a gateway too, whose only member it is (`rpc/server/sole-replica.ts`).
 *
 * `src/service/replica/replica.ts` starts these threads, and those for heavy calls, `state-sync/` and
 * `backfill/`.
 */
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { isSnapshotUnreadable } from '#base/io/storage/object-store.ts'
import { faultCode, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { withView } from '#store/store.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import type { ForkTracker } from './sync/commit/fork-schedule.ts'
import type { Applier, ApplierDeps } from './sync/follow/applier.ts'
import { readChainPace } from './sync/follow/chain-watch.ts'
import { createFeedHealth } from './sync/follow/feed-health.ts'
import {
  type FollowContext,
  type FollowDeps,
  followFeed,
  type FollowOptions,
} from './sync/follow/follow-feed.ts'
import { START_OVER_CODES } from './sync/follow/on-demand.ts'
import { watchRetentionMargin } from './sync/follow/retention-margin.ts'
import {
  followSettings,
  headNumber,
  markIfUnusable,
  resumeApplier,
  startApplier,
} from './sync/follow/start-applier.ts'
import { REPLICA_CONDITIONS, type ReplicaCondition } from './sync/metrics.ts'

/** The bounds of the backoff between two attempts to follow the feed. */
const RECONNECT_MS_MIN = 100
const RECONNECT_MS_MAX = 1_000

/** The conditions that name what keeps the applier from following the feed. At most one is active at a time. */
const OBSTACLES = ['feed/unreachable', 'snapshot/unreadable', 'replica/no-join-point'] as const
type Obstacle = (typeof OBSTACLES)[number]

/** The faults of the feed that are retried. */
const FEED_CODES: readonly FaultCode[] = [
  'feed/lost',
  'net/unreachable',
  'net/timeout',
  // Faults of brokers and topics, which an operator can fix.
  'feed/rejected',
  'feed/topic-missing',
  'feed/topic-settings',
]

/**
 * Keeps the store in sync with the feed until the signal is aborted. Reconnects with exponential backoff
 * after a transient Fault, and waits while the disk is full. Meanwhile the RPC threads serve the stored blocks.
 *
 * @throws Fault codec/*, feed/foreign, replica/reorg-too-deep, store/*, and those of `prepareStore`
 */
export async function runApplier(
  options: FollowOptions,
  baseDeps: FollowDeps,
  signal: AbortSignal,
): Promise<void> {
  const { rpcThreads, sharedStatus, clock, store } = baseDeps
  const { feedRetentionMinMs, isLocalStore = false } = options

  const moved: ApplierDeps['moved'] = (decided, moves) => rpcThreads.post({ kind: 'moved', decided, moves })
  const conditions = createConditions(REPLICA_CONDITIONS, {
    log: baseDeps.log,
    gauge: baseDeps.metrics.condition,
    changed(codes) {
      sharedStatus.setConditions(codes)
      // Notify the RPC threads although no head has moved, so that they send the new status to the gateways.
      if (sharedStatus.isReady()) moved([], [])
    },
  })
  const deps: FollowContext = { ...baseDeps, conditions }
  const settings = followSettings(options, deps)
  conditions.set('replica/catching-up', true)

  /** The connection to the feed, while there is one. */
  let feed: RecordLog | undefined
  /** Undefined until the store has been opened and caught up. It survives a reconnect, as does `forks`. */
  let applier: Applier | undefined
  let forks: ForkTracker | undefined
  /**
   * When the store of an on-demand replica became unable to continue on the feed. It is cleared once the
   * store has started over at the head of a complete replica.
   */
  let stuckSinceMs: number | undefined

  // Monitor the feed in the background, so that conditions are updated even while the applier is stuck.
  const health = createFeedHealth(options, {
    ...deps,
    head: () => (applier === undefined ? 0 : headNumber(store)),
    pace() {
      const isDevNode = applier?.followsDevNode()
      if (isDevNode === undefined) return undefined
      return withView(store, (storeView) => readChainPace(storeView, { isDevNode }))
    },
    position: () => applier?.position(),
    feed: () => feed,
  })
  const { onRecords } = health
  void health.watch(signal)
  if (feedRetentionMinMs !== undefined)
    void watchRetentionMargin({ feedRetentionMinMs }, { ...deps, bounds: () => feed?.bounds() }, signal)

  rpcThreads.serve({ feedEnd: async () => (await feed?.bounds())?.next })

  // Each iteration connects to the feed, and follows it until the connection fails or the store is reset.
  let pauseMs = RECONNECT_MS_MIN
  while (!signal.aborted) {
    try {
      feed = await deps.openLog()
      feed.watchQuota?.((quota) => conditions.set('feed/throttled', quota !== undefined, { quota }))

      // Keep the applier of the last connection if it can continue. Otherwise open the store and catch up.
      if (applier !== undefined) applier = await resumeApplier(applier, feed, deps)
      if (applier === undefined) {
        const startDeps = { ...deps, feed, moved, settings, onRecords, stuckSinceMs }
        const started = await startApplier(options, startDeps, signal)
        applier = started.applier
        forks = started.forks
        stuckSinceMs = undefined
      }

      sharedStatus.setFeedEnd((await feed.bounds()).next)
      reportObstacle(conditions, undefined)
      pauseMs = RECONNECT_MS_MIN

      await followFeed(applier, feed, { ...deps, forks, onRecords, isLocalStore }, signal)

      // The store is reset to a newer block if the feed skips a gap. Continue with a new applier then, as
      // after a restart of the process.
      if (applier.wasReset()) applier = undefined
    } catch (error) {
      if (signal.aborted) break

      // Report a fault that another attempt may overcome as a condition, and exit on any other error.
      const code = faultCode(error)
      const reason = messageOf(error)
      const isDamaged = code === 'feed/damaged'
      if (options.isOnDemand && hasFaultCode(error, START_OVER_CODES)) {
        deps.log.info('the store cannot continue on the feed: starting over', { code })
        conditions.set('replica/catching-up', true)
        applier?.close()
        applier = undefined
        stuckSinceMs ??= clock.nowMs()
      } else if (isDamaged) {
        conditions.set('feed/damaged', true, { reason })
      } else {
        const obstacle = obstacleOf(error)
        if (obstacle === undefined) throw markIfUnusable(error, options, deps)
        reportObstacle(conditions, obstacle, reason)
      }

      await clock.sleep(isDamaged ? RECONNECT_MS_MAX : pauseMs, signal).catch(() => {}) // aborted: the loop ends
      pauseMs = Math.min(RECONNECT_MS_MAX, 2 * pauseMs)
    } finally {
      await feed?.close().catch(() => {}) // the connection is abandoned either way
      feed = undefined
    }
  }
}

/** Returns the obstacle that an error shows, or undefined if waiting would not help. */
function obstacleOf(error: unknown): Obstacle | undefined {
  if (isSnapshotUnreadable(error)) return 'snapshot/unreadable'
  if (faultCode(error) === 'state-sync/no-source') return 'replica/no-join-point'
  if (hasFaultCode(error, FEED_CODES)) return 'feed/unreachable'
  return undefined
}

/** Activates the condition of one obstacle, or of none, and clears the conditions of all other obstacles. */
function reportObstacle(
  conditions: Conditions<ReplicaCondition>,
  obstacle: Obstacle | undefined,
  reason?: string,
): void {
  for (const code of OBSTACLES) conditions.set(code, code === obstacle, { reason })
}
