/**
 * Throttles background work to a duty cycle. Each request and the processing of its response are followed by
 * a pause proportional to their duration, so a source that is busy or has a slow disk receives fewer
 * requests. Local work counts too, because it often runs on the same machine as the source.
 */
import type { Clock } from '#base/io/clock.ts'

/**
 * The longest time that counts as the work of one request. A longer interval means that the process was
 * suspended, which caused no load.
 */
const WORK_MS_MAX = 30_000

/**
 * Creates a function that pauses in proportion to the time since the previous pause.
 *
 * @param percent the duty cycle: the share of time spent working, from 1 to 100
 * @param requests the number of requests that are usually sent between two pauses
 */
export function createThrottle(
  percent: number,
  clock: Clock,
  signal: AbortSignal,
  requests = 1,
): () => Promise<void> {
  let resumedMs = clock.nowMs()
  return async () => {
    if (percent < 100) {
      const workMsPerRequest = (clock.nowMs() - resumedMs) / requests
      await clock.sleep(requests * pauseAfter(workMsPerRequest, percent), signal)
    }
    resumedMs = clock.nowMs()
  }
}

/**
 * Returns the pause, in milliseconds, that must follow `workMs` of work.
 *
 * @param percent the duty cycle, from 1 to 100
 */
export function pauseAfter(workMs: number, percent: number): number {
  return Math.min(workMs, WORK_MS_MAX) * (100 / percent - 1)
}
