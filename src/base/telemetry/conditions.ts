/**
 * Tracks the active health conditions of a process (see `condition-table.ts`). Each is logged when it starts
 * and when it clears, and its gauge is 1 in between.
 */
import { type ConditionCode, CONDITIONS } from './condition-table.ts'
import type { Fields, Logger } from '#base/io/logger.ts'

export interface Conditions<C extends ConditionCode = ConditionCode> {
  /**
   * Activates or clears a condition. Does nothing if it is unchanged.
   *
   * @param fields additional log fields, such as the reason. A `remedy` among them replaces the general one.
   */
  set(code: C, isActive: boolean, fields?: Fields): void
  /** Activates a condition that is normal at this point, and so logs it only as `info`. */
  expect(code: C, fields?: Fields): void
  /** Clears a condition without logging a recovery, because another one now describes the problem better. */
  withdraw(code: C): void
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
  deps: {
    readonly log: Logger
    readonly gauge: { set(value: number, labels: { readonly code: C }): void }
    /** Called with the active conditions after each change. */
    readonly changed?: (codes: readonly C[]) => void
  },
): Conditions<C> {
  const { log, gauge, changed } = deps
  const active = new Set<C>()
  const all = (): readonly C[] => codes.filter((code) => active.has(code))
  for (const code of codes) gauge.set(0, { code })

  return {
    set(code, isActive, fields) {
      if (active.has(code) === isActive) return

      const { message, resolved, remedy, level } = CONDITIONS[code]
      if (isActive) active.add(code)
      else active.delete(code)
      gauge.set(isActive ? 1 : 0, { code })

      if (isActive) log[level](message, { code, ...fields, remedy: fields?.['remedy'] ?? remedy })
      else log.info(resolved, { code, ...fields })
      changed?.(all())
    },

    expect(code, fields) {
      if (active.has(code)) return

      active.add(code)
      gauge.set(1, { code })
      log.info(CONDITIONS[code].message, { code, ...fields })
      changed?.(all())
    },

    withdraw(code) {
      if (!active.delete(code)) return
      gauge.set(0, { code })
      changed?.(all())
    },

    has: (code) => active.has(code),
    all,
  }
}
