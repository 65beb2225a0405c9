/**
 * The current conditions of a process (telemetry/condition-table.ts). Each is logged when it begins and when it ends,
 * and its gauge is 1 in between.
 */
import { type ConditionCode, CONDITIONS } from './condition-table.ts'
import type { Fields, Logger } from '#io/logger.ts'

export interface Conditions<C extends ConditionCode = ConditionCode> {
  /** Does nothing if the condition is unchanged. @param facts fields for the log line, such as the reason */
  set(code: C, isSo: boolean, facts?: Fields): void
  has(code: C): boolean
  /** In the table's order of `codes`. */
  all(): readonly C[]
}

/** @param codes all that this process can be in: their gauges are 0 from the start */
export function createConditions<C extends ConditionCode>(
  codes: readonly C[],
  parts: {
    readonly log: Logger
    readonly gauge: { set(value: number, labels: { readonly code: C }): void }
    /** After each change. */
    readonly changed?: (codes: readonly C[]) => void
  },
): Conditions<C> {
  const { log, gauge, changed } = parts
  const present = new Set<C>()
  const all = (): readonly C[] => codes.filter((code) => present.has(code))
  for (const code of codes) gauge.set(0, { code })
  return {
    set(code, isSo, facts) {
      if (present.has(code) === isSo) return
      const { says, over, remedy, level } = CONDITIONS[code]
      if (isSo) present.add(code)
      else present.delete(code)
      gauge.set(isSo ? 1 : 0, { code })
      if (isSo) log[level](says, { code, ...facts, remedy })
      else log.info(over, { code, ...facts })
      changed?.(all())
    },
    has: (code) => present.has(code),
    all,
  }
}
