/**
 * Measures for how long a master's node has been available without a break, which is its *age*.
 *
 * All gateways must rank the nodes alike, so that the same node decides whether to accept a sender's
 * transactions. A node that has just returned ranks last for a few seconds (decision 81). A gateway that has
 * only just connected to the master cannot know when the node returned, so the master reports the age.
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
