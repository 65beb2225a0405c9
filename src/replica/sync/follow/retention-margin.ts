/**
 * Estimates the retention margin: how long the feed would keep the store's next record if the replica stopped
 * now. It is the distance from the feed's start to the store's position, divided by the recent record rate.
 * It is infinite while the feed still has its first record.
 *
 * The estimate is approximate and only for operators. The feed itself decides whether a store can continue
 * (`feed/too-old`).
 */
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import type { LogBounds } from '#base/io/record-log/record-log.ts'
import type { ApplierMetrics, ReplicaCondition } from '#replica/sync/metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

/** How often the feed's retention boundary is checked. */
const CHECK_INTERVAL_MS = 1_000
/** Samples from which the feed's rate is estimated (ten minutes). */
const SAMPLES_MAX = 600
/** The warning clears only at this multiple of the minimum, because the estimate fluctuates. */
const HYSTERESIS = 1.25

export interface BoundsSample extends LogBounds {
  readonly atMs: number
}

/**
 * Returns the margin in seconds: Infinity if the feed was never trimmed, undefined while the rate is unknown.
 * @param samples oldest first
 */
export function retentionMarginSeconds(
  samples: readonly BoundsSample[],
  position: number,
): number | undefined {
  const oldest = samples[0]
  const newest = samples.at(-1)
  if (oldest === undefined || newest === undefined) return undefined
  if (newest.first === 0) return Number.POSITIVE_INFINITY

  const seconds = (newest.atMs - oldest.atMs) / 1_000
  const records = newest.next - oldest.next
  if (seconds <= 0 || records <= 0) return undefined
  return (Math.max(0, position - newest.first) * seconds) / records
}

/**
 * Polls the feed's bounds and updates the metrics and the `feed/low-retention` condition, until the signal is
 * aborted.
 * @param deps.bounds returns undefined while the feed is unreachable
 */
export async function watchRetentionMargin(
  options: { readonly feedRetentionMinMs: number },
  deps: {
    readonly sharedStatus: SharedStatus
    readonly clock: Clock
    readonly conditions: Conditions<ReplicaCondition>
    readonly metrics: ApplierMetrics
    readonly bounds: () => Promise<LogBounds> | undefined
  },
  signal: AbortSignal,
): Promise<void> {
  const { sharedStatus, clock, conditions, metrics } = deps
  const minSeconds = options.feedRetentionMinMs / 1_000
  let samples: readonly BoundsSample[] = []

  const poll = async (): Promise<void> => {
    const bounds = await deps.bounds()?.catch(() => undefined) // an outage is reported elsewhere
    if (bounds === undefined) return

    samples = [...samples, { ...bounds, atMs: clock.nowMs() }].slice(-SAMPLES_MAX)
    const seconds = retentionMarginSeconds(samples, sharedStatus.applied())
    sharedStatus.setFeedRetention({ first: bounds.first, seconds })
    metrics.feedFirst.set(bounds.first)

    if (seconds === undefined) return
    metrics.feedRetentionMargin.set(seconds)
    const isShort = seconds < minSeconds * (conditions.has('feed/low-retention') ? HYSTERESIS : 1)
    const facts = { seconds: Math.round(seconds), position: sharedStatus.applied(), feedFirst: bounds.first }
    conditions.set('feed/low-retention', isShort, facts)
  }

  while (!signal.aborted) {
    await poll()
    await waitForTick(clock, CHECK_INTERVAL_MS, signal).catch(() => {}) // aborted: the loop ends
  }
}
