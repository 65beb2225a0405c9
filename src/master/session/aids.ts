/**
 * The state of each optional help for the execution client: flushes, peers, missing blocks. It is shown in `drover maintain --status`, and logged
 * when it changes. A method that the client does not offer is not an error of the master.
 */
import type { Fields, Logger } from '#io/logger.ts'

export type AidName = 'flush control' | 'peering' | 'engine help'

export interface Aid {
  readonly what: AidName
  /** As a person reads it. */
  readonly state: string
}

export interface Aids {
  /** Logs the state if it has changed. */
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
