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
  perSecond(): number
  /** Includes the current second. */
  inLastMinute(): number
  /** Counts the last few seconds and the current one. */
  recently(): number
}

export function createRate(clock: Clock): Rate {
  let total = 0
  let second = 0
  let inSecond = 0
  /** Counts of the past full seconds, newest last. */
  let before: readonly number[] = []
  const turn = (): void => {
    const now = Math.floor(clock.nowMs() / 1_000)
    if (now === second) return
    const quiet = Array.from({ length: Math.min(SECONDS, now - second - 1) }, () => 0)
    before = [...before, inSecond, ...quiet].slice(-SECONDS)
    second = now
    inSecond = 0
  }
  return {
    count() {
      turn()
      total++
      inSecond++
    },
    total: () => total,
    perSecond() {
      turn()
      return before.at(-1) ?? 0
    },
    recently() {
      turn()
      return before.slice(-RECENT_SECONDS).reduce((sum, count) => sum + count, inSecond)
    },
    inLastMinute() {
      turn()
      return before.reduce((sum, count) => sum + count, inSecond)
    },
  }
}
