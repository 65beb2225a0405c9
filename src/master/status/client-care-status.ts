/**
 * Tracks the state of the optional tasks with which a master looks after its node. Flush control schedules
 * geth's trie flushes, peering connects the cluster's nodes with each other, and engine catch-up sends blocks
 * to a node whose consensus client is down.
 *
 * States appear in `drover maintain --status` and are logged when they change. A method that the node does
 * not support is reported here, not as an error of the master.
 */
import type { Fields, Logger } from '#base/io/logger.ts'

export type ClientCareTask = 'flush control' | 'peering' | 'engine catch-up'

export interface ClientCareStatus {
  readonly task: ClientCareTask
  /** A human-readable description. */
  readonly state: string
}

export interface ClientCareTracker {
  /** Records a task's state, and logs it if it has changed. */
  report(task: ClientCareTask, state: string, level: 'info' | 'warn', fields?: Fields): void
  all(): readonly ClientCareStatus[]
}

export function createClientCareTracker(log: Logger): ClientCareTracker {
  const states = new Map<ClientCareTask, string>()
  return {
    report(task, state, level, fields) {
      if (states.get(task) === state) return
      states.set(task, state)
      log[level](task, { state, ...fields })
    },
    all: () => [...states].map(([task, state]) => ({ task, state })),
  }
}
