/** Reports a block that no source proves: in the master's conditions, its heartbeats and its status. */
import type { StopReport } from '#cluster/link/codec/master-status.ts'
import type { Session } from './session.ts'

/** Sets `fork/stopped`, or clears it if `report` is undefined. */
export function reportStopped(session: Session, report: StopReport | undefined): void {
  const before = session.stopped
  if (report?.block === before?.block && report?.text === before?.text) return
  session.stopped = report
  session.conditions.set(
    'fork/stopped',
    report !== undefined,
    report && { block: report.block, remedy: report.text },
  )
  session.heartbeatNow()
  session.statusChanged()
}
