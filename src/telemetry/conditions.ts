/**
 * Tracks the active health conditions of a process (see `condition-table.ts`). Each is logged when it starts
 * and when it clears, and its gauge is 1 in between.
 */
import { type ConditionCode, CONDITIONS } from './condition-table.ts'
import type { Fields, Logger } from '#io/logger.ts'

export interface Conditions<C extends ConditionCode = ConditionCode> {
  /**
   * Activates or clears a condition. Does nothing if it is unchanged.
   *
   * @param fields additional log fields, such as the reason
   */
  set(code: C, isSo: boolean, facts?: Fields): void
  has(code: C): boolean
  /** Returns the active conditions, in the order of `codes`. */
  all(): readonly C[]
}

/**
 * Creates a tracker with no active condition.
 *
 * @param codes all conditions that this process can have; their gauges start at 0
 */
export function createConditions<C extends ConditionCode>(
  codes: readonly C[],
  parts: {
    readonly log: Logger
    readonly gauge: { set(value: number, labels: { readonly code: C }): void }
    /** Called with the active conditions after each change. */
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
