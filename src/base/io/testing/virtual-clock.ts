/**
 * A clock that only moves when a test advances it. Timers fire in order of due time, then of creation.
 * Promises settle between two timers.
 */
import { setImmediate as settle } from 'node:timers/promises'
import type { Clock } from '#base/io/clock.ts'

export interface VirtualClock extends Clock {
  /** Advances the time and fires all timers that become due. */
  advance(ms: number): Promise<void>
  /** Lets time pass in which no timer fires, as in a stopped process. The next `advance` fires them late. */
  pause(ms: number): void
}

/** Creates a virtual clock whose monotonic time starts at 0. */
export function createVirtualClock(): VirtualClock {
  let nowMs = 0
  let sequence = 0
  const timers = new Map<number, { readonly atMs: number; readonly callback: () => void }>()

  const after: Clock['after'] = (delayMs, callback) => {
    const id = sequence++
    timers.set(id, { atMs: nowMs + Math.max(0, delayMs), callback })
    return { cancel: () => timers.delete(id) }
  }

  return {
    wallMs: () => 1_700_000_000_000 + nowMs,
    nowMs: () => nowMs,
    after,
    sleep(delayMs, signal) {
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      if (signal?.aborted === true) {
        reject(signal.reason)
        return promise
      }

      const timer = after(delayMs, resolve)
      signal?.addEventListener('abort', () => {
        timer.cancel()
        reject(signal.reason)
      })
      return promise
    },
    pause(ms) {
      nowMs += ms
    },
    async advance(ms) {
      const endMs = nowMs + ms
      await settle()
      for (;;) {
        const due = earliest(timers, endMs)
        if (due === undefined) break
        timers.delete(due.id)
        nowMs = Math.max(nowMs, due.atMs)
        due.callback()
        await settle()
      }
      nowMs = endMs
    },
  }
}

/** Returns the timer to fire next, or undefined if none is due by `endMs`. */
function earliest(
  timers: ReadonlyMap<number, { readonly atMs: number; readonly callback: () => void }>,
  endMs: number,
): { id: number; atMs: number; callback: () => void } | undefined {
  let best: { id: number; atMs: number; callback: () => void } | undefined
  for (const [id, timer] of timers)
    if (timer.atMs <= endMs && (best === undefined || timer.atMs < best.atMs)) best = { id, ...timer }
  return best
}
