/**
 * Tracks the state of the optional client care tasks: flush control, peering and Engine API catch-up. States
 * appear in `drover maintain --status` and are logged when they change. A method that the execution client
 * does not support is reported here, not as an error of the master.
 */
import type { Fields, Logger } from '#io/logger.ts'

export type AidName = 'flush control' | 'peering' | 'engine catch-up'

export interface Aid {
  readonly what: AidName
  /** A human-readable description. */
  readonly state: string
}

export interface Aids {
  /** Records a task's state, and logs it if it has changed. */
  tell(what: AidName, state: string, level: 'info' | 'warn', facts?: Fields): void
  all(): readonly Aid[]
}

export function createAids(log: Logger): Aids {
  const states = new Map<AidName, string>()
  return {
    tell(what, state, level, facts) {
      if (states.get(what) === state) return
      states.set(what, state)
      log[level](what, { state, ...facts })
    },
    all: () => [...states].map(([what, state]) => ({ what, state })),
  }
}
