/** Wait queue for requests that need a served head, or a replica that has it. */
import type { Clock } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import { Listeners } from '#base/lib/listeners.ts'

export interface WaitQueue {
  /**
   * Resolves to the first value that `ready` returns, immediately or on a `wake`. Resolves to undefined after
   * `untilMs`, or when the signal is aborted.
   */
  wait<T>(ready: () => T | undefined, untilMs: number, signal: AbortSignal): Promise<T | undefined>
  /** Calls a listener at each `wake`. */
  readonly watch: Listeners['add']
  readonly wake: () => void
}

/**
 * Creates a wait queue.
 *
 * @param graceMs returns the extra time for a wait that has expired, and is called again after that time
 */
export function createWaitQueue(clock: Clock, graceMs: (untilMs: number) => number = () => 0): WaitQueue {
  const waiting = new Listeners()
  return {
    watch: waiting.add,
    wake: waiting.notify,
    async wait(ready, untilMs, signal) {
      const immediate = ready()
      if (immediate !== undefined || signal.aborted) return immediate

      const leftMs = Math.max(0, untilMs - clock.nowMs()) || graceMs(untilMs)
      if (leftMs === 0) return undefined

      const found = Promise.withResolvers<ReturnType<typeof ready>>()
      const check = (): void => {
        const value = ready()
        if (value === undefined) return

        // Unsubscribe at once, because another call of `ready` could repeat its side effects.
        unwatch()
        found.resolve(value)
      }
      const stop = (): void => found.resolve(undefined)
      const expire = (): void => {
        const moreMs = graceMs(untilMs)
        if (moreMs === 0) stop()
        else deadline = clock.after(moreMs, expire)
      }

      // `afterGrace` is independent of `graceMs`: it delays the expiry briefly if this process was paused, so
      // that pending messages can arrive first.
      let deadline = afterGrace(clock, leftMs, expire)
      const unwatch = waiting.add(check)
      signal.addEventListener('abort', stop)

      try {
        return await found.promise
      } finally {
        deadline.cancel()
        unwatch()
        signal.removeEventListener('abort', stop)
      }
    },
  }
}
