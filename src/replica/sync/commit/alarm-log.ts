/**
 * Counts every alarm of the feed machine, but logs only some. A master that repeats an alarm must not fill
 * the disk.
 */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Alarm } from '#feed/fork-choice/effects.ts'
import type { ApplierMetrics } from '#replica/sync/metrics.ts'

const SAME_ALARM_EVERY_MS = 60_000
const REMEMBERED_MAX = 256

/** Whether an operator must act, or the trouble passes. */
const severity = {
  duplicateId: 'error',
  dispute: 'error',
  conflictsWithFinalized: 'error',
  ancestorNotKept: 'warn',
  producerForgotten: 'warn',
} satisfies Record<Alarm['code'], 'error' | 'warn'>

export function createAlarmLog(parts: {
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: ApplierMetrics
}): (alarm: Alarm) => void {
  const toldMs = new Map<string, number>()
  return ({ code, producer, ...facts }) => {
    parts.metrics.feedAlarms.add(1, { code })
    const key = `${code} ${producer}`
    const lastMs = toldMs.get(key)
    const nowMs = parts.clock.nowMs()
    if (lastMs !== undefined && nowMs - lastMs < SAME_ALARM_EVERY_MS) return
    if (toldMs.size >= REMEMBERED_MAX) toldMs.clear()
    toldMs.set(key, nowMs)
    parts.log[severity[code]]('the feed disagrees with itself', {
      alarm: code,
      producer,
      facts: JSON.stringify(facts),
    })
  }
}
