/**
 * Measures for how long a master's node has been available without a break. A gateway that has just connected to the
 * master cannot know that, and needs it to rank the node as all other gateways do (decision 81).
 */
import type { Clock } from '#base/io/clock.ts'

/**
 * Returns a function that gives the age in whole milliseconds, or 0 while the node is unavailable. That
 * function notices a change only when it is called, so call it at every change of status too.
 */
export function trackClientAge(isAvailable: () => boolean, clock: Clock): () => number {
  let sinceMs: number | undefined

  return () => {
    const nowMs = clock.nowMs()
    sinceMs = isAvailable() ? (sinceMs ?? nowMs) : undefined
    return Math.floor(nowMs - (sinceMs ?? nowMs))
  }
}
