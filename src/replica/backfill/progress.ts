/**
 * Reports the progress of backfill, the download of old blocks, in metrics, in log lines and in the status
 * that the replica's threads share. The time estimate uses a moving average of recent blocks, because block
 * sizes change over the years.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

const LOG_EVERY_MS = 30_000
/** The mean time per block covers about this many blocks. */
const MEAN_BLOCKS = 1_024

export function createProgress({
  sharedStatus,
  clock,
  log,
  meter,
}: {
  readonly sharedStatus: SharedStatus
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}) {
  const gauges = {
    oldest: meter.gauge(
      'drover_replica_backfill_oldest_block',
      'Oldest backfilled block, as a block number.',
    ),
    left: meter.gauge('drover_replica_backfill_remaining_blocks', 'Blocks left to backfill.'),
    seconds: meter.gauge('drover_replica_backfill_remaining_seconds', 'Estimated backfill time remaining.'),
  }

  let count = 0
  let fromReplicas = 0
  let timedBlocks = 0
  let meanMs = 0
  let logged = { ms: Number.NEGATIVE_INFINITY, count }

  return {
    /**
     * Records backfilled blocks.
     *
     * @param ms the time that they took, including the pause that the duty cycle adds, or undefined to leave
     * them out of the estimate
     */
    copied(blocks: number, ms: number | undefined, source: 'replica' | 'client'): void {
      count += blocks
      if (source === 'replica') fromReplicas += blocks
      if (ms === undefined) return
      timedBlocks = Math.min(timedBlocks + blocks, MEAN_BLOCKS)
      meanMs += (ms - blocks * meanMs) / timedBlocks
    },

    /** Updates the shared status and the metrics, and logs the progress now and then. */
    show(
      { oldest, copied, left }: Readonly<Record<'oldest' | 'copied' | 'left', number>>,
      { isStopped }: { readonly isStopped: boolean },
    ): void {
      const secondsLeft = isStopped ? 0 : Math.ceil((left * meanMs) / 1_000)
      sharedStatus.setBackfillProgress({
        permille: left === 0 ? 1_000 : Math.floor((1_000 * copied) / (copied + left)),
        secondsLeft,
      })

      gauges.oldest.set(oldest)
      gauges.left.set(left)
      gauges.seconds.set(secondsLeft)

      const isDue = left === 0 || (secondsLeft > 0 && clock.nowMs() - logged.ms >= LOG_EVERY_MS)
      if (count === logged.count || !isDue) return
      logged = { ms: clock.nowMs(), count }
      if (left === 0) log.info('backfill complete', { oldest, fromReplicas })
      else log.info('backfilling blocks', { oldest, blocksLeft: left, secondsLeft })
    },
  }
}
