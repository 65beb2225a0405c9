/**
 * Builds the status of a gateway from those of its workers. The traffic is summed over all workers, and
 * the other fields come from the worker that responds.
 */
import type { Source } from '#gateway/calls/origin.ts'
import { FORWARDED_MAX, type ReadsSummary } from './recent-reads.ts'
import type { GatewayStatus, WorkerSummary } from './status.ts'
import { sumSelfChecks } from '#cluster/link/self-check-report.ts'

type Summed = 'requests' | 'inFlight' | 'requestsPerSecond' | 'failedInLastMinute'

export interface Totals {
  /** The fields that replace those of a worker's own status. */
  readonly fields: Pick<
    GatewayStatus,
    | Summed
    | 'id'
    | 'recent'
    | 'failingMethods'
    | 'upSeconds'
    | 'conditions'
    | 'readsInLastMinute'
    | 'selfCheck'
    | 'workers'
    | 'replicaError'
  >
  /** Requests in flight, by the address of the replica or master. */
  readonly inFlight: ReadonlyMap<string, number>
}

/**
 * Adds up the statuses of the running workers.
 *
 * @param main what only the main thread knows, including the requests of the
 * workers that have exited
 */
export function sumStatuses(
  statuses: readonly GatewayStatus[],
  main: {
    readonly id: string
    readonly upSeconds: number
    readonly requests: number
    readonly workers: readonly WorkerSummary[]
    readonly replicaError?: string | undefined
  },
): Totals {
  const sum = (field: Summed): number => statuses.reduce((total, status) => total + status[field], 0)
  const inFlight = new Map<string, number>()
  for (const member of statuses.flatMap(({ replicas, masters }) => [...replicas, ...masters]))
    inFlight.set(member.address, (inFlight.get(member.address) ?? 0) + member.inFlight)

  const conditions = new Set(statuses.flatMap((status) => status.conditions))
  if (main.replicaError !== undefined) conditions.add('gateway/replica-down')

  const fields = {
    ...main,
    requests: main.requests + sum('requests'),
    inFlight: sum('inFlight'),
    requestsPerSecond: sum('requestsPerSecond'),
    failedInLastMinute: sum('failedInLastMinute'),
    recent: {
      requests: statuses.reduce((total, { recent }) => total + recent.requests, 0),
      failed: statuses.reduce((total, { recent }) => total + recent.failed, 0),
    },
    conditions: [...conditions],
    failingMethods: [...new Set(statuses.flatMap(({ failingMethods = [] }) => failingMethods))],
    selfCheck: sumSelfChecks(statuses),
    readsInLastMinute: sumReads(statuses.flatMap(({ readsInLastMinute }) => readsInLastMinute ?? [])),
  }
  return { fields, inFlight }
}

/** Returns a worker's status as that of the whole gateway. */
export function withTotals(own: GatewayStatus, totals: Totals | undefined): GatewayStatus {
  if (totals === undefined) return own

  const { fields, inFlight } = totals
  const counted = <T extends { readonly address: string }>(member: T): T => ({
    ...member,
    inFlight: inFlight.get(member.address) ?? 0,
  })

  return {
    ...own,
    ...fields,
    replicas: own.replicas.map(counted),
    masters: own.masters.map(counted),
  }
}

function sumReads(all: readonly ReadsSummary[]): ReadsSummary {
  const bySource = { gateway: 0, cache: 0, replica: 0, node: 0, upstream: 0 }
  const forwarded = new Map<string, ReadsSummary['forwarded'][number]>()

  for (const reads of all) {
    for (const [source, count] of Object.entries(reads.bySource)) bySource[source as Source] += count
    for (const one of reads.forwarded) {
      const key = `${one.method} ${one.reason}`
      forwarded.set(key, { ...one, count: one.count + (forwarded.get(key)?.count ?? 0) })
    }
  }

  const sum = (field: 'compared' | 'calls' | 'forwardedCalls'): number =>
    all.reduce((total, one) => total + one[field], 0)
  return {
    bySource,
    compared: sum('compared'),
    calls: sum('calls'),
    forwardedCalls: sum('forwardedCalls'),
    forwarded: [...forwarded.values()].sort((a, b) => b.count - a.count).slice(0, FORWARDED_MAX),
  }
}
