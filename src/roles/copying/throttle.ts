/**
 * Limits the load of a copy. A pause follows each request and the work on its answer, in proportion to their time. So a
 * source that is busy, or has a slow disk, is asked less. The own work counts, because it often shares the client's machine.
 */
import type { Clock } from '#ports/clock.ts'

export type Throttle = <T>(request: () => Promise<T>) => Promise<T>

/** @param percent of the time in which the copy works, 1 to 100 */
export function createThrottle(percent: number, clock: Clock, signal: AbortSignal): Throttle {
  let resumedMs = clock.nowMs()
  return async (request) => {
    if (percent < 100) await clock.sleep((clock.nowMs() - resumedMs) * (100 / percent - 1), signal)
    resumedMs = clock.nowMs()
    return request()
  }
}
