/**
 * Measures what replayed traffic costs gateways and replicas, from the CPU times in their reports. Their other work,
 * such as following the chain, is measured after the replay, and counted once instead of being scaled to the rate.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { ClusterReports } from '#cluster/status/reports/member-report.ts'
import { fetchReports } from '#service/dashboard/collect.ts'
import { type Replay, waitIdle } from './node-cost.ts'

/**
 * The fewest requests from which cores are forecast. In a shorter replay, most of the members' CPU time goes
 * to work other than these requests.
 */
const MEASURED_REQUESTS_MIN = 500

/** The cores that all gateways and all replicas need at `rate` requests per second, or why that is unknown. */
export type Cores =
  | { readonly kind: 'measured'; readonly rate: number; readonly gateways: number; readonly replicas: number }
  | { readonly kind: 'unknown'; readonly reason: string }

/** The members' reports at one moment. */
export interface Reading extends ClusterReports {
  readonly atSeconds: number
}

type Load = Pick<Replay, 'requests' | 'rate'>

/** Starts to measure the members behind a gateway. Call the returned function when the replay has ended. */
export async function watchMembers(gatewayUrl: string): Promise<(load: Load) => Promise<Cores>> {
  const start = await read(gatewayUrl)

  return async (load) => {
    if (load.requests < MEASURED_REQUESTS_MIN)
      return unknown(`replay at least ${MEASURED_REQUESTS_MIN} requests`)

    const end = start && (await read(gatewayUrl))
    if (start && end) await waitIdle(end.atSeconds - start.atSeconds)
    const later = end && (await read(gatewayUrl))
    return start && end && later
      ? coresAt(load, { start, end, later })
      : unknown('give --gateway the port that serves /status, such as its admin port')
  }
}

/** Returns the cores that gateways and replicas need at a rate, from readings around the replay and a later one. */
export function coresAt(
  { requests, rate }: Load,
  { start, end, later }: Readonly<Record<'start' | 'end' | 'later', Reading>>,
): Cores {
  const coresOf = (role: string): number | undefined => {
    const busySeconds = cpuSecondsBetween(start, end, role)
    const idleSeconds = cpuSecondsBetween(end, later, role)
    if (busySeconds === undefined || idleSeconds === undefined) return undefined

    const idleCores = idleSeconds / (later.atSeconds - end.atSeconds)
    const addedSeconds = Math.max(0, busySeconds - idleCores * (end.atSeconds - start.atSeconds))
    return idleCores + (addedSeconds * rate) / requests
  }

  const gateways = coresOf('gateway')
  const replicas = coresOf('replica')
  if (gateways === undefined || replicas === undefined)
    return unknown('a gateway or a replica started, stopped or did not report')
  return { kind: 'measured', rate, gateways, replicas }
}

/** Returns undefined if the gateway does not serve the members' reports. */
async function read(gatewayUrl: string): Promise<Reading | undefined> {
  try {
    return { ...(await fetchReports(gatewayUrl)), atSeconds: performance.now() / 1_000 }
  } catch (error) {
    if (faultCode(error) !== 'status/no-gateway') throw error
    return undefined
  }
}

/**
 * Returns the CPU time that all members of a role used between two sets of reports. Returns undefined if a
 * member is missing from either set, or has restarted.
 */
function cpuSecondsBetween(before: ClusterReports, after: ClusterReports, role: string): number | undefined {
  const first = before.reports.filter((report) => report.role === role)
  const last = after.reports.filter((report) => report.role === role)
  if (last.length === 0 || first.length !== last.length) return undefined

  let total = 0
  for (const { address, counters } of last) {
    const earlier = first.find((report) => report.address === address)?.counters
    if (!counters || !earlier || counters.cpuSeconds < earlier.cpuSeconds) return undefined
    total += counters.cpuSeconds - earlier.cpuSeconds
  }
  return total
}

function unknown(reason: string): Cores {
  return { kind: 'unknown', reason }
}
