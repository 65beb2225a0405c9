/** What a simulated master or replica exposes to the status checker. */
import type { ReportPart } from '#cluster/status/reports/member-report.ts'

export interface MemberHealth {
  readonly describe: ReportPart
  /** Returns true if its `/ready` passes. */
  isReady(): boolean
}
