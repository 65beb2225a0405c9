/**
 * Restarts a *reader*, which reads and verifies feed records in other threads ahead of an applier that is
 * catching up. A reader stops early if it loses the feed or one of its threads fails.
 *
 * The new reader starts after the last delivered record, so none is delivered twice; records that were sent
 * but not delivered are read again. The applier waits for the restart, because it would be slower without
 * read-ahead. After several attempts without a stable run in between, read-ahead is abandoned.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import type { StartReader } from './prepared-frame.ts'

/** Restarts of short-lived reader threads, after which catch-up continues without them. */
export const RESTARTS_MAX = 6
const RESTART = {
  /**
   * The first pause, which doubles. Six attempts then take 0.1 + 0.2 + … + 3.2 = 6.3 s, enough for a feed
   * host or a broker to come back.
   */
  minMs: 100,
  maxMs: 5_000,
  /**
   * A reader counts as stable after this long, which is longer than a busy applier takes to notice a failure.
   */
  stableMs: 30_000,
}

export interface RestartDeps {
  readonly clock: Clock
  readonly log: Logger
  /** Returns why the last reader stopped. */
  readonly reason?: () => string | undefined
}

/**
 * Wraps `start` so that a reader that stops before the end of its range is restarted, with exponential
 * backoff. After the last attempt, `next` returns undefined.
 */
export function withRestarts(start: StartReader, { clock, log, reason }: RestartDeps): StartReader {
  return async (range, signal) => {
    let reader = await start(range, signal)
    const restarts = new RestartPolicy(RESTART)
    let next = range.from
    let isClosed = false

    /** Restarts the reader. Returns false if it gives up. */
    const restart = async (): Promise<boolean> => {
      const { failures, pauseMs } = restarts.failed(clock.nowMs())
      if (failures > RESTARTS_MAX) return false

      log.warn('read-ahead stopped early: restarting it', { position: next, reason: reason?.(), pauseMs })
      await reader.close()
      await clock.sleep(pauseMs, signal).catch(() => {}) // aborted: no more records follow
      if (signal.aborted || isClosed) return false

      reader = await start({ ...range, from: next }, signal)
      restarts.started(clock.nowMs())
      return true
    }

    return {
      async next() {
        for (;;) {
          const records = await reader.next()
          next += records?.length ?? 0
          if (records !== undefined || isClosed || signal.aborted || next >= range.end) return records
          if (!(await restart())) return undefined
        }
      },
      async close() {
        isClosed = true
        await reader.close()
      },
    }
  }
}
