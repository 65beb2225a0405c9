/**
 * Forecasts what a cluster would do with captured traffic, from what it did with the replay: the share of the calls
 * that leaves the node, why the others stay, and the cores that gateways and replicas need at a given rate.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { ClusterReports } from '#cluster/status/reports/member-report.ts'
import { type Call, isSubmission } from '#ethereum/rpc/compare/calls.ts'
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { fetchReports } from '#service/dashboard/collect.ts'
import { UNKNOWN_SOURCE } from './outcome.ts'
import { type ReasonCount, Reasons } from './reasons.ts'

/** With fewer, the CPU time is mostly that of the members' other work. */
const MEASURED_REQUESTS_MIN = 500

export interface Forecast {
  /** The share of all calls that needs no node or upstream, from 0 to 1. */
  readonly share: number
  /** All other calls. */
  readonly staying: readonly ReasonCount[]
  readonly cores: Cores
}

export type Cores =
  | { readonly kind: 'measured'; readonly rate: number; readonly gateways: number; readonly replicas: number }
  | { readonly kind: 'unknown'; readonly reason: string }

/** Counts the calls that leave the node, and the others by reason. */
export class Offload {
  readonly #staying = new Reasons()
  #calls = 0
  #leaving = 0

  record(call: Call, verdict: Verdict, from: CallSource | undefined): void {
    const reason = whyItStays(call, verdict, from)
    this.#calls++
    if (reason === undefined) this.#leaving++
    else this.#staying.add(reason, call.method)
  }

  summary(): Omit<Forecast, 'cores'> {
    return { share: this.#leaving / Math.max(1, this.#calls), staying: this.#staying.list() }
  }
}

function whyItStays({ method }: Call, verdict: Verdict, from: CallSource | undefined): string | undefined {
  if (verdict.kind === 'refused') return 'the gateway refuses it'

  // Count a node's cached response as the node's, because a replay repeats calls faster than callers do.
  if (from !== undefined) return from.reason && FORWARD_REASONS[from.reason]

  // Judge a call that was not replayed by its method.
  if (isSubmission(method)) return FORWARD_REASONS.transaction
  if (methodOf(method)?.where === 'filter' || /^eth_(un)?subscribe$/.test(method)) return undefined
  return verdict.kind === 'skipped' ? verdict.reason : UNKNOWN_SOURCE
}

/** Fetches the members' reports, which have their CPU times. Returns undefined if the gateway does not serve them. */
export async function fetchCpuTimes(gatewayUrl: string): Promise<ClusterReports | undefined> {
  try {
    return await fetchReports(gatewayUrl)
  } catch (error) {
    if (faultCode(error) !== 'status/no-gateway') throw error
    return undefined
  }
}

/**
 * Scales the CPU time that gateways and replicas used between two collections of reports to a rate.
 *
 * @param replay.rate in requests per second
 */
export function coresAt(
  { requests, rate }: { readonly requests: number; readonly rate: number },
  before: ClusterReports | undefined,
  after: ClusterReports | undefined,
): Cores {
  if (requests < MEASURED_REQUESTS_MIN)
    return { kind: 'unknown', reason: `replay at least ${MEASURED_REQUESTS_MIN} requests` }
  if (before === undefined || after === undefined)
    return { kind: 'unknown', reason: 'give --gateway the port that serves /status, such as its admin port' }

  const gateways = cpuSecondsBetween(before, after, 'gateway')
  const replicas = cpuSecondsBetween(before, after, 'replica')
  if (gateways === undefined || replicas === undefined)
    return { kind: 'unknown', reason: 'a gateway or a replica started, stopped or did not report' }

  const scale = rate / requests
  return { kind: 'measured', rate, gateways: gateways * scale, replicas: replicas * scale }
}

/** Returns the CPU time of all members of a role, or undefined unless the same processes have reported twice. */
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
