/**
 * The replica: a store that one thread fills from the feed, and from which other threads serve JSON-RPC. Start reading
 * here. The threads share only the store, a status in shared memory and messages, so each kind has its own function:
 *
 * - The applier runs `runApplier` below, and is the only writer. One block: `sync/follow/follow-feed.ts` receives its
 *   records, `applier.ts` beside it runs fork choice, and `commit-writer.ts` commits the block. `moved` then notifies
 *   the RPC threads (`rpc/server/applier-client.ts`), which report it to gateways (`rpc/server/replica-link.ts`).
 * - An RPC thread runs `startRpcService` (`rpc/server/rpc-service.ts`). One request: it arrives over a gateway's link
 *   or HTTP, `rpc/batch/rpc-handler.ts` parses it, `batch-execution.ts` binds it to one block, and
 *   `rpc/call/run-call.ts` runs each call's handler from `rpc/methods/`.
 *
 * `src/service/replica/replica.ts` starts these threads, and those for heavy calls, `state-sync/` and `backfill/`.
 */
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { isSnapshotUnreadable } from '#base/io/storage/object-store.ts'
import { faultCode, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { withView } from '#store/store.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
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

const RECONNECT_MS_MIN = 100
const RECONNECT_MS_MAX = 1_000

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
  const moved: ApplierDeps['moved'] = (decided, moves) => rpcThreads.post({ kind: 'moved', decided, moves })
  const conditions = createConditions(REPLICA_CONDITIONS, {
    log: baseDeps.log,
    gauge: baseDeps.metrics.condition,
    changed(codes) {
      sharedStatus.setConditions(codes)
      if (sharedStatus.isReady()) moved([], []) // so that gateways receive a status
    },
  })
  const deps: FollowContext = { ...baseDeps, conditions }
  const settings = followSettings(options, deps)
  let current: RecordLog | undefined
  let applier: Applier | undefined
  let forks: ForkTracker | undefined
  let pauseMs = RECONNECT_MS_MIN
  let stuckSinceMs: number | undefined
  const waitFor = (obstacle: ReplicaCondition | undefined, reason?: string): void => {
    for (const code of OBSTACLES) conditions.set(code, code === obstacle, { reason })
  }
  conditions.set('replica/catching-up', true)
  const health = createFeedHealth(options, {
    ...deps,
    head: () => (applier === undefined ? 0 : headNumber(store)),
    pace() {
      const isDevNode = applier?.followsDevNode()
      if (isDevNode === undefined) return undefined
      return withView(store, (storeView) => readChainPace(storeView, { isDevNode }))
    },
    position: () => applier?.position(),
    feed: () => current,
  })
  void health.watch(signal)
  const { onRecords } = health
  const { feedRetentionMinMs, isLocalStore = false } = options
  if (feedRetentionMinMs !== undefined)
    void watchRetentionMargin({ feedRetentionMinMs }, { ...deps, bounds: () => current?.bounds() }, signal)
  rpcThreads.serve({ feedEnd: async () => (await current?.bounds())?.next })

  while (!signal.aborted) {
    try {
      current = await deps.openLog()
      applier &&= await resumeApplier(applier, current, deps)
      if (applier === undefined) {
        const parts = { feed: current, moved, settings, onRecords, stuckSinceMs }
        const started = await startApplier(options, { ...deps, ...parts }, signal)
        applier = started.applier
        forks = started.forks
        stuckSinceMs = undefined
      }
      sharedStatus.setFeedEnd((await current.bounds()).next)
      waitFor(undefined)
      pauseMs = RECONNECT_MS_MIN
      await followFeed(applier, current, { ...deps, forks, onRecords, isLocalStore }, signal)
      if (applier.wasReset()) applier = undefined // start over, as after a process restart
    } catch (error) {
      if (signal.aborted) break
      const code = faultCode(error)
      const reason = messageOf(error)
      const isDamaged = code === 'feed/damaged'
      if (options.isOnDemand && hasFaultCode(error, START_OVER_CODES)) {
        deps.log.info('the store cannot continue on the feed: starting over', { code })
        conditions.set('replica/catching-up', true)
        applier?.close()
        applier = undefined
        stuckSinceMs ??= clock.nowMs()
      } else if (isDamaged) conditions.set('feed/damaged', true, { reason })
      else if (isSnapshotUnreadable(error)) waitFor('snapshot/unreadable', reason)
      else if (code === 'state-sync/no-source') waitFor('replica/no-join-point', reason)
      else if (hasFaultCode(error, FEED_CODES)) waitFor('feed/unreachable', reason)
      else throw markIfUnusable(error, options, deps)
      await clock.sleep(isDamaged ? RECONNECT_MS_MAX : pauseMs, signal).catch(() => {}) // aborted: the loop ends
      pauseMs = Math.min(RECONNECT_MS_MAX, 2 * pauseMs)
    } finally {
      await current?.close().catch(() => {}) // the connection is abandoned either way
      current = undefined
    }
  }
}

/** What an applier may have to wait for, one at a time. */
const OBSTACLES = ['feed/unreachable', 'snapshot/unreadable', 'replica/no-join-point'] as const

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
