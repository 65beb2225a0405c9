/**
 * Forecasts what a cluster would do with captured traffic, from what it did while `drover compare --file`
 * replayed that traffic: the share of the calls that no longer need the node, why the other calls still do,
 * and the cores that gateways and replicas need at a given rate, beside those of the node.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { ClusterReports } from '#cluster/status/reports/member-report.ts'
import { type Call, isSubmission } from '#ethereum/rpc/compare/calls.ts'
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { fetchReports } from '#service/dashboard/collect.ts'
import type { NodeCost } from './node-cost.ts'
import { UNKNOWN_SOURCE } from './outcome.ts'
import { type ReasonCount, Reasons } from './reasons.ts'

/**
 * The fewest requests from which cores are forecast. In a shorter replay, most of the members' CPU time goes
 * to work other than these requests.
 */
const MEASURED_REQUESTS_MIN = 500

export interface Forecast {
  /** The share of all calls that needs no node or upstream, from 0 to 1. */
  readonly share: number
  /** The calls that still need a node or an upstream, counted by reason. */
  readonly staying: readonly ReasonCount[]
  readonly cores: Cores
  readonly node: NodeCost
}

/** The cores that all gateways and all replicas need at `rate` requests per second, or why that is unknown. */
export type Cores =
  | { readonly kind: 'measured'; readonly rate: number; readonly gateways: number; readonly replicas: number }
  | { readonly kind: 'unknown'; readonly reason: string }

/** Counts the calls that Drover serves without the node, and groups the other calls by why they need it. */
export class Offload {
  readonly #staying = new Reasons()
  #calls = 0
  #leaving = 0
  /** The node's response time for all calls, and for those that the gateway has sent to a node too. */
  #nodeMs = 0
  #forwardedMs = 0

  record(call: Call, verdict: Verdict, from: CallSource | undefined, nodeMs = 0): void {
    this.#nodeMs += nodeMs
    if (from?.source === 'node') this.#forwardedMs += nodeMs

    const reason = whyItStays(call, verdict, from)
    this.#calls++
    if (reason === undefined) this.#leaving++
    else this.#staying.add(reason, call.method)
  }

  /** Returns the share of the node's response time that went to calls which the gateway has sent to a node too. */
  forwardedShare(): number {
    return this.#nodeMs && this.#forwardedMs / this.#nodeMs
  }

  summary(): Omit<Forecast, 'cores' | 'node'> {
    return { share: this.#leaving / Math.max(1, this.#calls), staying: this.#staying.list() }
  }
}

/**
 * Returns why a call still needs a node or an upstream, or undefined if Drover serves it alone.
 *
 * @param from who served the call behind the gateway, if the gateway has reported it
 */
function whyItStays({ method }: Call, verdict: Verdict, from: CallSource | undefined): string | undefined {
  if (verdict.kind === 'refused') return 'the gateway refuses it'

  // Use the reason that the gateway reported. The gateway also reports one if it served an earlier response
  // of the node from its cache. Such a call counts as needing the node, because a replay repeats calls faster
  // than real callers do, and so hits the cache more often.
  if (from !== undefined) return from.reason && FORWARD_REASONS[from.reason]

  // Classify a call without a reported source, such as one that was not replayed, by its method.
  if (isSubmission(method)) return FORWARD_REASONS.transaction
  if (methodOf(method)?.where === 'filter' || /^eth_(un)?subscribe$/.test(method)) return undefined
  return verdict.kind === 'skipped' ? verdict.reason : UNKNOWN_SOURCE
}

/**
 * Fetches the members' reports, which include their CPU times. Returns undefined if the gateway does not
 * serve them.
 */
export async function fetchCpuTimes(gatewayUrl: string): Promise<ClusterReports | undefined> {
  try {
    return await fetchReports(gatewayUrl)
  } catch (error) {
    if (faultCode(error) !== 'status/no-gateway') throw error
    return undefined
  }
}

/**
 * Returns the cores that gateways and replicas need at a given rate, by scaling the CPU time that they used
 * for the replay. `before` and `after` are the members' reports from its start and its end.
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
