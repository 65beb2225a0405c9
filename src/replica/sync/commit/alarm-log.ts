/**
 * Reports the alarms that fork choice raises about inconsistent feed records. Every alarm is counted, but log
 * lines are rate limited, so that a master that repeats an alarm cannot fill the disk.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Alarm } from '#cluster/feed/fork-choice/effects.ts'
import type { ApplierMetrics } from '#replica/sync/metrics.ts'

/**
 * An alarm with the same code and producer (the master that wrote the record) is logged at most this often.
 */
const SAME_ALARM_EVERY_MS = 60_000
/** The most pairs of code and producer whose last log line is remembered. */
const REMEMBERED_MAX = 256

/** The log level of each alarm: `error` if an operator must act, `warn` if the problem is transient. */
const severity = {
  duplicateId: 'error',
  mismatch: 'error',
  conflictsWithFinalized: 'error',
  ancestorPruned: 'warn',
  producerEvicted: 'warn',
} satisfies Record<Alarm['code'], 'error' | 'warn'>

/** Creates the function that counts and logs an alarm. */
export function createAlarmLog(deps: {
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: ApplierMetrics
}): (alarm: Alarm) => void {
  const loggedAtMs = new Map<string, number>()

  return ({ code, producer, ...facts }) => {
    deps.metrics.feedAlarms.add(1, { code })

    const key = `${code} ${producer}`
    const lastMs = loggedAtMs.get(key)
    const nowMs = deps.clock.nowMs()
    if (lastMs !== undefined && nowMs - lastMs < SAME_ALARM_EVERY_MS) return

    if (loggedAtMs.size >= REMEMBERED_MAX) loggedAtMs.clear()
    loggedAtMs.set(key, nowMs)
    deps.log[severity[code]]('fork choice found inconsistent records on the feed', {
      alarm: code,
      producer,
      details: JSON.stringify(facts),
    })
  }
}
