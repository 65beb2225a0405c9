/** A master's reported state for tests. */
import { silent } from '#base/io/logger.ts'
import type { MasterConditions } from '#master/metrics.ts'
import { ReportedState } from '#master/status/reported-state.ts'

/** Creates the state of a master that has neither a feed nor gateways to report to. */
export function createReportedState(conditions: Pick<MasterConditions, 'set'>): ReportedState {
  return new ReportedState({ log: silent, conditions, sendHeartbeat() {}, statusChanged() {} })
}
