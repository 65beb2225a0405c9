/**
 * Sliding-window event counter for `/status`: counts the last full second and the last minute. Monitoring
 * should use the metrics counters instead.
 */
import type { Clock } from '#base/io/clock.ts'

const SECONDS = 60
const RECENT_SECONDS = 4

export interface Rate {
  count(): void
  total(): number
  /** Returns the count of the last full second. */
  perSecond(): number
  /** Returns the count of the last minute, including the current second. */
  inLastMinute(): number
  /** Returns the count of the last few seconds, including the current one. */
  recently(): number
}

export function createRate(clock: Clock): Rate {
  let total = 0
  let second = 0
  let inSecond = 0
  /** Counts of the past full seconds, newest last. */
  let before: readonly number[] = []

  /** Moves the window to the current second. */
  const advance = (): void => {
    const now = Math.floor(clock.nowMs() / 1_000)
    if (now === second) return

    const idle = Array.from({ length: Math.min(SECONDS, now - second - 1) }, () => 0)
    before = [...before, inSecond, ...idle].slice(-SECONDS)
    second = now
    inSecond = 0
  }

  return {
    count() {
      advance()
      total++
      inSecond++
    },
    total: () => total,
    perSecond() {
      advance()
      return before.at(-1) ?? 0
    },
    recently() {
      advance()
      return before.slice(-RECENT_SECONDS).reduce((sum, count) => sum + count, inSecond)
    },
    inLastMinute() {
      advance()
      return before.reduce((sum, count) => sum + count, inSecond)
    },
  }
}
