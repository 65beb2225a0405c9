/**
 * Limits the load on a source. One request is under way at a time, and a pause follows it in proportion to its
 * duration. So a source that is busy with a block, or has a slow disk, is asked less.
 */
import type { Clock } from '#ports/clock.ts'

export type Throttle = <T>(request: () => Promise<T>) => Promise<T>

/** @param percent of the time in which a request is under way, 1 to 100 */
export function createThrottle(percent: number, clock: Clock, signal: AbortSignal): Throttle {
  let dueMs = clock.nowMs()
  return async (request) => {
    if (dueMs > clock.nowMs()) await clock.sleep(dueMs - clock.nowMs(), signal)
    const startMs = clock.nowMs()
    const answer = await request()
    dueMs = startMs + ((clock.nowMs() - startMs) * 100) / percent
    return answer
  }
}
