/**
 * Combines the load that the members report: what reaches each node and who causes it, and how busy each
 * replica is.
 *
 * A *consumer* is a contract, function or API key whose calls needed a node. A member's *saturation* is the
 * share of the time for which its busiest kind of thread was busy.
 */
import { lacksState } from '#cluster/link/partial-state.ts'
import type { Load, NodeLoad, ReplicaLoad } from '#cluster/status/contract.ts'
import { type GatewayReport, isComplete, type ReplicaReport } from '#cluster/status/gateway-report.ts'
import { listNames } from '#cluster/status/problems.ts'
import type { LoadReport, MemberReport } from '#cluster/status/reports/member-report.ts'
import { mergeConsumers } from '#cluster/link/node-consumers.ts'
import { compare } from './reachability.ts'
import { describeSaturation, SATURATED_MIN } from './saturation.ts'
import { sum } from './traffic.ts'

/** The number of contracts, of functions and of API keys that are listed as consumers. */
const CONSUMERS_SHOWN = 3
/**
 * Two figures are alike if they differ by at most this share of the larger one, or by at most their `NOISE`.
 */
const ALIKE_SHARE = 0.25
const NOISE = { perSecond: 1, cores: 0.05, queuedCalls: 2 }

type Loaded = MemberReport & { readonly load: LoadReport }

/**
 * Summarizes the load of the last minute. Returns null if no member reports any.
 *
 * @param gateway the gateways' merged report, which has the kind of each replica
 */
export function summarizeLoad(
  reports: readonly MemberReport[],
  gateway: GatewayReport | undefined,
): Load | null {
  const loaded = reports
    .filter((report): report is Loaded => report.load !== undefined)
    .sort((a, b) => compare(a.name, b.name))
  const {
    gateway: gateways = [],
    master: masters = [],
    replica = [],
  } = Object.groupBy(loaded, ({ role }) => role)
  if (gateways.length + masters.length + replica.length === 0) return null

  const entries = new Map(gateway?.replicas.map((entry) => [entry.id, entry]))
  const replicas = replica.map((report) => describeReplica(report, kindOf(entries.get(report.name))))

  // Omit the rate of calls if a gateway does not report its load. The rate is shown beside that of all
  // requests to the nodes, so a partial sum would suggest that Drover amplifies the traffic.
  const hasOlderGateway = reports.some(({ role, load }) => role === 'gateway' && load === undefined)
  const hasConsumers = reports.some(({ consumers }) => consumers !== undefined)
  const consumers = reports.flatMap((report) => report.consumers ?? [])

  return {
    saturation: describeSaturation([
      ...gateways.map(({ name, load }) => ({ name, pool: 'gateway' as const, ratio: load.saturation })),
      ...replicas.map(({ replicas: name, kind, saturation }) => ({ name, pool: kind, ratio: saturation })),
      ...masters.map(({ name, load }) => ({ name, pool: 'master' as const, ratio: load.saturation })),
    ]),
    callsPerSecond:
      gateways.length === 0 || hasOlderGateway ? null : sum(gateways.map(({ load }) => load.callsPerSecond)),
    nodes: [...Map.groupBy(masters, ({ clientId, name }) => clientId ?? name).values()].map(describeNode),
    consumers: hasConsumers ? mergeConsumers(consumers, CONSUMERS_SHOWN) : null,
    replicas,
    replicaGroups: collapse(replicas),
  }
}

function describeReplica({ name, load }: Loaded, kind: ReplicaLoad['kind']): ReplicaLoad {
  const { callsPerSecond, cores, queuedCalls, hitRatio = null, saturation = null } = load
  return {
    replicas: name,
    kind,
    callsPerSecond,
    cores,
    queuedCalls,
    hitRatio: kind === 'complete' ? null : hitRatio,
    saturation,
  }
}

function kindOf(replica: ReplicaReport | undefined): ReplicaLoad['kind'] {
  if (replica === undefined) return 'unknown'
  if (replica.isOnDemand) return 'on demand'
  if (replica.holds === 'index') return 'index'
  if (isComplete(replica)) return 'complete'
  return lacksState(replica) ? 'syncing' : 'unknown'
}

/** Adds up the requests of the masters that share one node. */
function describeNode(masters: readonly Loaded[]): NodeLoad {
  const rates = masters.flatMap(({ load }) => Object.entries(load.clientRequestsPerSecond))
  const causes = [...Map.groupBy(rates, ([cause]) => cause)]
    .map(([cause, same]) => ({ cause, requestsPerSecond: sum(same.map(([, rate]) => rate)) }))
    .filter(({ requestsPerSecond }) => requestsPerSecond > 0)
    .sort((a, b) => b.requestsPerSecond - a.requestsPerSecond)

  return {
    masters: listNames(masters.map(({ name }) => name)),
    requestsPerSecond: sum(causes.map(({ requestsPerSecond }) => requestsPerSecond)),
    causes,
  }
}

/** Merges the rows that are alike into their mean, so that a replica that differs stands out. Saturated ones come first. */
function collapse(replicas: readonly ReplicaLoad[]): ReplicaLoad[] {
  const groups: [ReplicaLoad, ...ReplicaLoad[]][] = []
  for (const replica of replicas) {
    const group = groups.find(([first]) => areAlike(first, replica))
    if (group === undefined) groups.push([replica])
    else group.push(replica)
  }

  const rows = groups.map((group) => ({
    replicas: listNames(group.map((row) => row.replicas)),
    kind: group[0].kind,
    callsPerSecond: mean(group.map((row) => row.callsPerSecond)) ?? 0,
    cores: mean(group.map((row) => row.cores)) ?? 0,
    queuedCalls: Math.round(mean(group.map((row) => row.queuedCalls)) ?? 0),
    hitRatio: mean(group.map((row) => row.hitRatio)),
    saturation: mean(group.map((row) => row.saturation)),
  }))
  return rows.sort((a, b) => Number(isSaturated(b)) - Number(isSaturated(a)) || compare(a.kind, b.kind))
}

/**
 * Returns true if two replicas have the same kind, are both saturated or both not, and are similar in their
 * rate of calls, their rate of calls that lacked state, their CPU usage and their queues.
 */
function areAlike(a: ReplicaLoad, b: ReplicaLoad): boolean {
  const isClose = (read: (row: ReplicaLoad) => number, noise: number): boolean =>
    Math.abs(read(a) - read(b)) <= Math.max(noise, ALIKE_SHARE * Math.max(read(a), read(b)))

  return (
    a.kind === b.kind &&
    isSaturated(a) === isSaturated(b) &&
    isClose((row) => row.callsPerSecond, NOISE.perSecond) &&
    isClose((row) => row.callsPerSecond * (1 - (row.hitRatio ?? 1)), NOISE.perSecond) &&
    isClose((row) => row.cores, NOISE.cores) &&
    isClose((row) => row.queuedCalls, NOISE.queuedCalls)
  )
}

function isSaturated({ saturation }: ReplicaLoad): boolean {
  return (saturation ?? 0) >= SATURATED_MIN
}

/** Averages the known values, or returns null if there are none. */
function mean(values: readonly (number | null)[]): number | null {
  const known = values.filter((value) => value !== null)
  return known.length === 0 ? null : sum(known) / known.length
}
