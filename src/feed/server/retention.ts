/**
 * Drops the oldest segments of the embedded log when it exceeds a size or an age. It is off by default, and
 * needs a second option that accepts the risk. Unlike `drover snapshot retain`, it does not check that a
 * snapshot can replace the records. Age is measured by the segments' start times, and each check drops at
 * most one segment for age. So a wall clock that was wrong at the host's start is noticed before much is
 * lost.
 */
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import type { LogSegment } from '#io/record-log/record-log.ts'
import type { SegmentedLog } from '#io/record-log/segmented-log.ts'

/** Interval of retention checks while no new segment starts. */
const RETENTION_INTERVAL_MS = 60_000
/** The size limit is only as precise as the segment size allows. */
const SEGMENTS_MIN = 2

export interface RetentionOptions {
  /** Size at which the segment that is written is finished. */
  readonly segmentBytesMax: number
  /** Size limit of the log; undefined for no limit. */
  readonly retainBytes: number | undefined
  /** A segment goes when its newest record is older. */
  readonly retainAgeMs: number | undefined
}

/** @throws Fault options/retention */
export function checkRetention(options: RetentionOptions & { readonly acceptHistoryLoss: boolean }): void {
  const { retainBytes, segmentBytesMax, acceptHistoryLoss } = options
  if (!isOn(options)) return
  if (!acceptHistoryLoss)
    throw new Fault(
      'options/retention',
      'a feed that drops its oldest records can start no new replica and no new master, and one of either that was away for longer than it keeps is lost. Let drover snapshot retain trim it safely, or add --accept-history-loss if that is what you want',
    )
  if (retainBytes !== undefined && retainBytes < SEGMENTS_MIN * segmentBytesMax)
    throw new Fault(
      'options/retention',
      `--retention-size ${retainBytes} is less than two segments of ${segmentBytesMax} bytes, and a segment is dropped whole: raise it, or lower --segment-size`,
    )
}

/** Why the oldest segment is dropped; undefined while it stays. The active segment always stays. */
export function whyDropped(
  segments: readonly LogSegment[],
  { retainBytes, retainAgeMs, segmentBytesMax }: RetentionOptions,
  nowMs: number,
): 'bytes' | 'age' | undefined {
  const [oldest, second] = segments
  if (oldest === undefined || second === undefined) return undefined
  const whole = segments.slice(0, -1).reduce((sum, { bytes }) => sum + bytes, segmentBytesMax)
  if (retainBytes !== undefined && whole > retainBytes) return 'bytes'
  // Its newest record is no younger than the segment after it.
  const endedMs = second.begunMs
  const isOld = retainAgeMs !== undefined && endedMs !== undefined && nowMs - endedMs > retainAgeMs
  return isOld ? 'age' : undefined
}

/**
 * Checks every minute and at each new segment, until the signal is aborted. After a disk error, the next
 * check retries.
 */
export async function keepRetention(
  options: RetentionOptions,
  parts: {
    readonly log: SegmentedLog
    readonly clock: Clock
    readonly logger: Logger
    readonly meter: Meter
  },
  signal: AbortSignal,
): Promise<void> {
  const { log, clock, logger } = parts
  const dropped = parts.meter.counter('drover_feed_host_pruned_bytes_total', 'Bytes pruned by retention.')
  let count = log.segments().length
  let wake = (): void => {}
  const stop = log.onAppend(() => {
    if (log.segments().length === count) return
    count = log.segments().length
    wake()
  })
  try {
    while (isOn(options) && !signal.aborted) {
      try {
        await look()
      } catch (thrown) {
        logger.error('the oldest records could not be dropped', { error: messageOf(thrown) })
      }
      count = log.segments().length
      const rolled = new Promise<void>((resolve) => (wake = resolve))
      await Promise.race([rolled, clock.sleep(RETENTION_INTERVAL_MS, signal).catch(() => {})])
    }
  } finally {
    stop()
  }

  async function look(): Promise<void> {
    for (;;) {
      const [oldest, second] = log.segments()
      const why = whyDropped(log.segments(), options, log.nowMs())
      if (why === undefined || oldest === undefined || second === undefined) return
      const { first, next } = await log.trim(second.first)
      dropped.add(oldest.bytes)
      const { bytes, begunMs } = oldest
      logger.info('the oldest records of the feed are dropped', { why, bytes, begunMs, first, next })
      if (why === 'age') return
    }
  }
}

function isOn({ retainBytes, retainAgeMs }: Pick<RetentionOptions, 'retainBytes' | 'retainAgeMs'>): boolean {
  return retainBytes !== undefined || retainAgeMs !== undefined
}
