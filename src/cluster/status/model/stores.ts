/** Lists the data directories of the members that store the chain, with their size and growth. */
import type { StoreSize } from '#cluster/status/contract.ts'
import type { MemberReport } from '#cluster/status/reports/member-report.ts'
import { compare } from './reachability.ts'

/** In the order in which a block reaches them. */
const STORING_ROLES = ['master', 'feed', 'replica'] as const

/** Describes the stores of the members that have reported a size. */
export function describeStores(reports: readonly MemberReport[]): StoreSize[] {
  const sorted = reports.toSorted((a, b) => compare(a.name, b.name))
  return STORING_ROLES.flatMap((role) =>
    sorted.flatMap(({ name: id, counters, diskBytesPerDay: bytesPerDay = null, ...report }) =>
      report.role === role && counters?.diskBytes ? { id, role, bytes: counters.diskBytes, bytesPerDay } : [],
    ),
  )
}
