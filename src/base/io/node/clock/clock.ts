/** The Clock implementation on the system clock and Node's timers. */
import { performance } from 'node:perf_hooks' // the global is a getter
import type { Clock, Timer } from '#base/io/clock.ts'
import { untilTickMs } from '#base/io/ticks.ts'

/** The longest delay that Node's timers support. A longer one would overflow. */
const DELAY_MS_MAX = 2_147_483_647

/** Creates a Clock on `Date.now`, `performance.now` and `setTimeout`. */
export function createClock(): Clock {
  return {
    wallMs: () => Date.now(),
    nowMs: () => performance.now(),
    after(delayMs, callback) {
      const timer = setTimeout(callback, Math.min(Math.max(0, delayMs), DELAY_MS_MAX))
      return { cancel: () => clearTimeout(timer) }
    },
    sleep(delayMs, signal) {
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      if (signal?.aborted) {
        reject(signal.reason)
        return promise
      }

      const aborted = (): void => {
        clearTimeout(timer)
        reject(signal?.reason)
      }
      const timer = setTimeout(() => {
        signal?.removeEventListener('abort', aborted)
        resolve()
      }, delayMs)
      signal?.addEventListener('abort', aborted, { once: true })

      return promise
    },
  }
}

/**
 * Runs `task` repeatedly, whenever the wall clock reaches a multiple of `intervalMs`, so that periodic tasks
 * wake the thread together. It does not keep the process alive.
 */
export function everyTick(intervalMs: number, task: () => void): Timer {
  const schedule = () => setTimeout(run, untilTickMs(Date.now(), intervalMs)).unref()
  const run = (): void => {
    timer = schedule()
    task()
  }

  let timer = schedule()
  return { cancel: () => clearTimeout(timer) }
}
