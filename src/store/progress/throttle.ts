/**
 * Limits the load of work in the background. A pause follows each request and the work on its answer, in
 * proportion to their time. So a source that is busy, or has a slow disk, is asked less. Local work counts
 * too, because it often shares the source's machine.
 */
import type { Clock } from '#io/clock.ts'

/** No request takes longer. A longer time means that the process was stopped, which was no load. */
const WORK_MS_MAX = 30_000

export type Throttle = <T>(request: () => Promise<T>) => Promise<T>

/** @param percent of the time that is work, 1 to 100 */
export function createThrottle(percent: number, clock: Clock, signal: AbortSignal): Throttle {
  let resumedMs = clock.nowMs()
  return async (request) => {
    if (percent < 100) await clock.sleep(pauseAfter(clock.nowMs() - resumedMs, percent), signal)
    resumedMs = clock.nowMs()
    return request()
  }
}

/** In milliseconds. @param percent as for createThrottle */
export function pauseAfter(workMs: number, percent: number): number {
  return Math.min(workMs, WORK_MS_MAX) * (100 / percent - 1)
}
