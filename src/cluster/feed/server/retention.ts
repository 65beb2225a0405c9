/**
 * Retention for a feed host's log: drops the oldest segments (files) when the log exceeds a size or an age.
 *
 * It is off by default and needs a second option that accepts the risk, because unlike `drover snapshot
 * retain` it does not check that a snapshot can replace the records. Age is measured by the segments' start
 * times, and each check drops at most one segment for age, so a wall clock that was wrong at startup is
 * noticed before much is lost.
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { LogSegment } from '#base/io/record-log/record-log.ts'
import {
  segmentBytesAfter,
  type SegmentedLog,
  type SegmentedLogOptions,
} from '#base/io/record-log/segmented-log.ts'

/** Interval of retention checks while no new segment starts. */
const RETENTION_INTERVAL_MS = 60_000

export interface RetentionOptions {
  /** Size limit of the log; undefined for no limit. */
  readonly retainBytes: number | undefined
  /** A segment is dropped once its newest record is older than this. */
  readonly retainAgeMs: number | undefined
}

/** Checks that a retention limit comes with `--accept-history-loss`. @throws Fault options/retention */
export function checkRetention(options: RetentionOptions & { readonly acceptHistoryLoss: boolean }): void {
  if (hasRetention(options) && !options.acceptHistoryLoss)
    throw new Fault(
      'options/retention',
      'once a feed drops its oldest records, no new replica and no new master can start from it, and one that was down for longer than the retention cannot resume. Let drover snapshot retain trim it safely, or add --accept-history-loss to accept this',
    )
}

/**
 * Returns why the oldest segment should be dropped, or undefined if it stays. The active segment, to which
 * records are being appended, always stays.
 */
export function dropReason(
  segments: readonly LogSegment[],
  { retainBytes, retainAgeMs, ...sizes }: RetentionOptions & SegmentedLogOptions,
  nowMs: number,
): 'bytes' | 'age' | undefined {
  const [oldest, second] = segments
  if (oldest === undefined || second === undefined) return undefined

  // Count the active segment at the size that it will reach, so that the log never exceeds the limit.
  const finishedBytes = segments.slice(0, -1).reduce((sum, { bytes }) => sum + bytes, 0)
  const totalBytes = finishedBytes + segmentBytesAfter(finishedBytes, sizes)
  if (retainBytes !== undefined && totalBytes > retainBytes) return 'bytes'

  // Measure the oldest segment's age from the start of the next one, because all its records were written before that.
  const endedMs = second.startedMs
  const isOld = retainAgeMs !== undefined && endedMs !== undefined && nowMs - endedMs > retainAgeMs
  return isOld ? 'age' : undefined
}

/**
 * Enforces the retention limits every minute and at each new segment, until the signal is aborted. Disk
 * errors are logged, and the next check retries. Returns immediately if no limit is set.
 */
export async function runRetention(
  options: RetentionOptions & SegmentedLogOptions,
  deps: {
    readonly log: SegmentedLog
    readonly clock: Clock
    readonly logger: Logger
    readonly meter: Meter
  },
  signal: AbortSignal,
): Promise<void> {
  const { log, clock, logger } = deps
  const dropped = deps.meter.counter('drover_feed_host_pruned_bytes_total', 'Bytes pruned by retention.')

  // Wake the loop below whenever an append starts a new segment.
  let count = log.segments().length
  let wake = (): void => {}
  const stop = log.onAppend(() => {
    if (log.segments().length === count) return
    count = log.segments().length
    wake()
  })

  try {
    while (hasRetention(options) && !signal.aborted) {
      try {
        await dropSegments()
      } catch (error) {
        logger.error('cannot drop oldest feed segment', { error: messageOf(error) })
      }

      count = log.segments().length
      const rolled = new Promise<void>((resolve) => (wake = resolve))
      await Promise.race([rolled, clock.sleep(RETENTION_INTERVAL_MS, signal).catch(() => {})])
    }
  } finally {
    stop()
  }

  /** Drops the oldest segments until the log fits its size limit, but at most one segment for its age. */
  async function dropSegments(): Promise<void> {
    for (;;) {
      const [oldest, second] = log.segments()
      const reason = dropReason(log.segments(), options, log.nowMs())
      if (reason === undefined || oldest === undefined || second === undefined) return

      const { first, next } = await log.trim(second.first)
      dropped.add(oldest.bytes)
      const { bytes, startedMs } = oldest
      logger.info('dropped oldest feed segment', { reason, bytes, startedMs, first, next })
      if (reason === 'age') return
    }
  }
}

/** Returns whether a limit on size or age is set. */
export function hasRetention({ retainBytes, retainAgeMs }: RetentionOptions): boolean {
  return retainBytes !== undefined || retainAgeMs !== undefined
}
