/**
 * Monitors the feed and distinguishes three failures: the feed is silent, the applier lags behind it, or the
 * chain itself has stalled. By default masters send a heartbeat at least once a second, so a feed without new
 * records is lost even if its connection looks fine. The feed's end is polled separately, because a stuck
 * applier (with a full disk, say) reads nothing and would seem caught up.
 *
 * If the feed is silent for too long, the replica signals gateways and load balancers to route elsewhere
 * (`feed/stale`). To avoid flapping, it clears that condition only after it has been at the feed's end for a
 * while.
 */
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { syncLimits } from '#replica/sync/limits.ts'
import { type ChainWatchDeps, createChainWatch } from './chain-watch.ts'

/** How often the replica's conditions are evaluated. */
const CHECK_INTERVAL_MS = 500
/** How often the end of the feed is queried. */
const END_POLL_INTERVAL_MS = 1_000
const BEHIND_MS_MAX = syncLimits.replicaLagTimeoutMs.value
const SILENT_MS_MAX = syncLimits.feedSilenceTimeoutMs.value
/** The replica must receive records for this long before it serves again. */
const RECOVERY_MS = 3_000
const STALLED_MS_MIN = syncLimits.chainStalledMinMs.value

export interface FeedHealth {
  /** Notes that records have arrived. */
  onRecords(): void
  /** Updates the conditions and metrics periodically until the signal is aborted. */
  watch(signal: AbortSignal): Promise<void>
}

export interface FeedHealthDeps extends ChainWatchDeps {
  /** Returns the next position that the applier reads, or undefined before it starts. */
  readonly position: () => number | undefined
  /** Returns the feed, or undefined while it is unreachable. */
  readonly feed: () => Pick<RecordLog, 'bounds' | 'read'> | undefined
}

export function createFeedHealth(
  options: { readonly staleAfterMs: number },
  deps: FeedHealthDeps,
): FeedHealth {
  const { sharedStatus, clock, metrics, conditions } = deps

  let receivedMs = clock.nowMs()
  let checkedMs = receivedMs
  /** Start of the silence, moved forward by any time in which this process could not receive. */
  let listenedSinceMs = receivedMs
  /** While the feed is stale: since when records have been arriving again, with the applier at the feed's end. */
  let backSinceMs: number | undefined

  const onRecords = (): void => {
    receivedMs = clock.nowMs()
  }
  const checkChain = createChainWatch(deps)
  const checkEnd = createEndWatch(deps, onRecords)

  /** Updates the conditions `feed/silent` and `feed/stale`. */
  const checkFeed = (nowMs: number): void => {
    const silentMs = nowMs - receivedMs
    metrics.feedIdle.set(silentMs / 1_000)
    sharedStatus.setSilentSeconds(silentMs / 1_000)

    // Do not report an unreachable feed as silent too.
    if (conditions.has('feed/unreachable')) {
      listenedSinceMs = nowMs
      conditions.withdraw('feed/silent')
    }

    // Count the silence from the last record, or from when the feed was last unreachable. Leave out the time
    // by which this check is late, because that means that this process was paused.
    const lateMs = Math.max(0, nowMs - checkedMs - 2 * CHECK_INTERVAL_MS)
    listenedSinceMs = Math.min(nowMs, Math.max(receivedMs, listenedSinceMs) + lateMs)
    checkedMs = nowMs
    conditions.set('feed/silent', nowMs - listenedSinceMs > SILENT_MS_MAX)

    if (!conditions.has('feed/stale')) {
      conditions.set('feed/stale', silentMs > options.staleAfterMs)
      backSinceMs = undefined
      return
    }

    // Clear `feed/stale` once records have arrived for RECOVERY_MS. Measure that time up to the last record
    // and not up to now, because heartbeats may be further apart than RECOVERY_MS.
    const isBack = silentMs <= options.staleAfterMs && sharedStatus.applied() >= sharedStatus.feedEnd()
    if (!isBack) backSinceMs = undefined
    else backSinceMs ??= nowMs
    if (backSinceMs !== undefined && receivedMs - backSinceMs >= RECOVERY_MS)
      conditions.set('feed/stale', false)
  }

  return {
    onRecords,
    async watch(signal) {
      while (!signal.aborted) {
        const nowMs = clock.nowMs()
        checkEnd(nowMs)

        // Tell the check whether the feed is delivering records, because only then does a lack of new blocks
        // show that the chain has stalled.
        checkChain(nowMs - receivedMs < STALLED_MS_MIN && !conditions.has('feed/unreachable'), receivedMs)
        checkFeed(nowMs)
        await waitForTick(clock, CHECK_INTERVAL_MS, signal).catch(() => {}) // aborted: the loop ends
      }
    },
  }
}

/**
 * Creates the function that polls the feed's end and measures how long a record waits until it is applied.
 * The end found by one poll becomes a *target*, which the applier must reach within `BEHIND_MS_MAX`. If the
 * applier makes no progress, the function also reads the feed's last record to learn the masters' head.
 */
function createEndWatch(deps: FeedHealthDeps, onRecords: () => void) {
  const { sharedStatus, clock, metrics, conditions } = deps

  let polledMs = Number.NEGATIVE_INFINITY
  let isPolling = false
  /** The feed's end and the applier's position at the last poll. */
  let end = 0
  let lastPosition: number | undefined

  /** The position that the applier must reach. */
  let targetEnd = 0
  let measuredMs = clock.nowMs()
  /** How long the applier has been short of the current target. */
  let unmetMs = 0
  /** The applier's lag: the longer of the waits for the current target and for the previous one. */
  let behindMs = 0

  const poll = async (feed: Pick<RecordLog, 'bounds' | 'read'>, position: number): Promise<void> => {
    const { next } = await feed.bounds()
    if (next > end) onRecords()
    end = next

    // If the applier is stuck, take the masters' head from the last record, and share it with the RPC threads
    // as the applier would. They then know that the newer blocks exist.
    const isStuck = position < next && position === lastPosition
    if (!isStuck) return
    const [last] = await feed.read(next - 1, { maxBytes: 1 })
    const body = last && decodeRecord(last.bytes).body
    if (body?.kind === 'heartbeat' || body?.kind === 'headEvent')
      sharedStatus.announceAhead(body.head.number, next - 1)
  }

  /** Updates the applier's lag and the condition `replica/behind` after a poll. */
  const measure = (nowMs: number, position: number): void => {
    // Lag is not reported while another condition explains it.
    const isExplained = conditions.has('store/disk-low') || conditions.has('replica/bad-frame')

    // Once the target is reached, its wait becomes the lag, and the feed's end becomes the next target.
    if (position >= targetEnd || isExplained) {
      behindMs = isExplained ? 0 : unmetMs
      unmetMs = 0
      targetEnd = end
    } else {
      // Time without a poll, because the feed or this process was stalled, does not count as applier lag.
      unmetMs += Math.min(nowMs - measuredMs, 2 * END_POLL_INTERVAL_MS)
      behindMs = Math.max(behindMs, unmetMs)
    }
    measuredMs = nowMs

    const records = Math.max(0, end - position)
    metrics.feedLag.set(records)
    if (isExplained) conditions.withdraw('replica/behind')
    conditions.set('replica/behind', sharedStatus.isReady() && behindMs > BEHIND_MS_MAX, { records })
  }

  return (nowMs: number): void => {
    const feed = deps.feed()
    const position = deps.position()
    const isTooEarly = nowMs - polledMs < END_POLL_INTERVAL_MS - CHECK_INTERVAL_MS / 2
    if (isPolling || feed === undefined || position === undefined || isTooEarly) return

    polledMs = nowMs
    isPolling = true
    void poll(feed, position)
      .catch(() => {}) // the applier's own read reports the outage
      .then(() => {
        isPolling = false
        measure(clock.nowMs(), deps.position() ?? position)
        lastPosition = position
      })
  }
}
