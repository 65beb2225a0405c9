/**
 * Combines the `/status` responses of all gateways for the cluster's status: what callers get at each
 * gateway, and one merged report of the replicas and masters.
 *
 * A gateway's status has an *entry* for each replica and master. A `Peer` is a process of the cluster, with
 * the *report* that it has sent about itself, if one has arrived.
 */
import type { Gateway } from '#cluster/status/contract.ts'
import type { GatewayReport, MasterReport, ReplicaReport } from '#cluster/status/gateway-report.ts'
import { compare, hostOfPeer, type Peer, type Reachability } from './reachability.ts'
import { OUTAGE_WAIT_MS } from '#cluster/link/requests.ts'
import { sumSelfChecks } from '#cluster/link/self-check-report.ts'
import { COLLECT_TIMEOUT_MS } from '#cluster/status/reports/collect.ts'
import { sum } from './traffic.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'

/** A gateway counts as failing requests if at least this many, and this share, have failed in the last few seconds. */
const FAILURES_MIN = { count: 2, share: 0.01 }
/** The thresholds from which a gateway counts as failing most requests. */
const MOST_FAILURES_MIN = { count: 10, share: 0.5 }
/** The methods that a wallet cannot work without, even if all other reads succeed. */
const WALLET_METHODS = ['eth_getTransactionCount', 'eth_sendRawTransaction', 'eth_getTransactionReceipt']
/** The number of forwarded methods that the merged report lists. */
const FORWARDED_MAX = 5
/** How long a gateway queues a transaction while no master is available. A shorter outage fails no transaction. */
const OUTAGE_WAIT_SECONDS = OUTAGE_WAIT_MS / 1_000

/**
 * Describes what callers get at each gateway, sorted by name. A gateway that has not reported is `unknown`.
 */
export function describeGateways({ peers }: Reachability): Gateway[] {
  const statuses = peers.flatMap(({ gateway }) => gateway ?? [])
  return gatewaysIn(peers).map((peer) => {
    const identity = { id: peer.id, host: hostOfPeer(peer) }
    const status = peer.gateway
    if (status === undefined) return { ...identity, ...NO_STATUS, ...(peer.report && STARTING) }

    const { service, notReadyReason, group, masters, requestsPerSecond, failingMethods = [] } = status
    return {
      ...identity,
      service,
      isReady: notReadyReason === undefined,
      reason: group?.noLeaseReason ?? notReadyReason ?? null,
      isCoordinator: group?.isCoordinator === true,
      head: currentHead(status, statuses),
      requestsPerSecond,
      isFailingRequests: fails(status, FAILURES_MIN) || failingMethods.length > 0,
      failingMethods,
      failures: notReadyReason === undefined ? failuresOf(status) : [],
      reachesMaster: masters.length === 0 ? null : masters.some(({ client }) => client !== 'unlinked'),
    }
  })
}

/** The fields of a gateway whose status is not available. */
const NO_STATUS = {
  service: 'unknown',
  isReady: null,
  reason: null,
  isCoordinator: false,
  head: null,
  requestsPerSecond: null,
  isFailingRequests: false,
  failingMethods: [],
  failures: [],
  reachesMaster: null,
} as const

/** Overrides `NO_STATUS` for a gateway that has sent a report, but has no status yet. */
const STARTING = { service: 'refusing', isReady: false, reason: 'this gateway is starting' } as const

/** Lists the ways in which a gateway that reports ready fails its callers. */
function failuresOf(status: GatewayReport): Gateway['failures'] {
  const { syncing, conditions, masters } = status
  const isStalled =
    conditions.includes('gateway/head-stalled') && !conditions.includes('gateway/following-node')

  // Reads are stale if the head lags (`syncing`), or has stalled and does not follow the node. `head-held`
  // means that the load or `--follow-node` keeps it from doing so.
  const failures: Gateway['failures'][number][] = []
  if (syncing !== undefined || isStalled || conditions.includes('gateway/head-held'))
    failures.push('stale reads')
  if (masters.length > 0 && !masters.some(isUsable)) failures.push('transactions')
  if (WALLET_METHODS.some((method) => status.failingMethods?.includes(method))) failures.push('wallets')
  if (fails(status, MOST_FAILURES_MIN)) failures.push('most requests')
  return failures
}

/**
 * Returns true if a master can take transactions, or has been unavailable so briefly that they are still
 * queued. `client` is the state of its node, which has lasted for `clientSeconds`. A node that is behind the
 * cluster's head does not count.
 */
function isUsable({ client, clientSeconds, conditions = [] }: MasterReport): boolean {
  if (conditions.includes('master/client-behind')) return false
  if (client === 'connected' || client === 'maintenance') return true
  return (
    (clientSeconds ?? Infinity) < OUTAGE_WAIT_SECONDS && !conditions.includes('master/client-unreachable')
  )
}

/** Returns true if a gateway's recent failures reach both thresholds. */
function fails({ recent }: GatewayReport, { count, share }: typeof FAILURES_MIN): boolean {
  return recent.failed >= Math.max(count, share * recent.requests)
}

/**
 * Returns the block number to show as a gateway's head.
 *
 * The gateways of a group switch heads together, but report at different moments. A ready gateway is
 * therefore shown at the newest head that its group has reported. It keeps its own head only if it really
 * lags. That is the case if another gateway has served a later head for longer than `COLLECT_TIMEOUT_MS`, the
 * most by which their reports can differ in age.
 */
function currentHead(
  { head, group, notReadyReason }: GatewayReport,
  all: readonly GatewayReport[],
): number | null {
  if (head === null || group === undefined || notReadyReason !== undefined) return head?.number ?? null

  const later = all.filter((other) => other.group).flatMap((other) => headsAfter(head.hash, other))
  const lags = later.some(({ ageMs }) => ageMs > COLLECT_TIMEOUT_MS)
  return lags ? head.number : Math.max(head.number, ...later.map(({ number }) => number))
}

/** Returns the heads that a gateway has served after the given block, or none if that block is not among its heads. */
function headsAfter(hash: string, { heads }: GatewayReport): GatewayReport['heads'] {
  const index = heads.findIndex((head) => head.hash === hash)
  return heads.slice(0, Math.max(0, index))
}

/** Returns the gateways among `peers`, sorted by name. */
export function gatewaysIn(peers: readonly Peer[]): Peer[] {
  return peers.filter(({ role }) => role === 'gateway').sort((a, b) => compare(a.id, b.id))
}

/**
 * Merges the gateways' statuses into one, with the highest served head and the sum of the traffic. Each
 * replica and master is described by a gateway that reaches it or, if none does, by its own report.
 *
 * @returns undefined if no gateway has a current status
 */
export function mergeGateways(reachability: Reachability): GatewayReport | undefined {
  const all = reachability.peers.flatMap(({ gateway }) => gateway ?? [])
  const [base] = all.toSorted((a, b) => (b.head?.number ?? -1) - (a.head?.number ?? -1))
  if (base === undefined) return undefined

  // Take each of these fields from the first gateway that has it.
  const first = <
    Key extends 'leader' | 'mismatch' | 'stopped' | 'replicaError' | 'rules' | 'portable' | 'syncing',
  >(
    key: Key,
  ) => all.find((status) => status[key] != null)?.[key] ?? base[key]
  const reads = all.flatMap(({ readsInLastMinute }) => readsInLastMinute ?? [])

  return {
    ...base,
    leader: first('leader'),
    mismatch: first('mismatch'),
    stopped: first('stopped'),
    replicaError: first('replicaError'),
    rules: first('rules'),
    portable: first('portable'),
    syncing: first('syncing'),
    requestsPerSecond: sum(all.map(({ requestsPerSecond }) => requestsPerSecond)),
    failedInLastMinute: sum(all.map(({ failedInLastMinute }) => failedInLastMinute)),
    ...(reads.length > 1 && { readsInLastMinute: sumReads(reads) }),
    selfCheck: sumSelfChecks(all),
    ...mergeMembers(all, reachability),
  }
}

/** Lists each replica and master once. */
export function mergeMembers(
  all: readonly GatewayReport[],
  reachability: Reachability,
): Pick<GatewayReport, 'replicas' | 'masters'> {
  return { replicas: mergeReplicas(all, reachability), masters: mergeEntries(all, reachability, MASTERS) }
}

/** How to read the entries that a gateway's status has for the members of one role. */
interface EntryKind<Entry> {
  readonly role: 'replica' | 'master'
  /** Returns the entries of this role in a gateway's status. */
  of(status: GatewayReport): readonly Entry[]
  /** Returns true if the gateway that wrote the entry is connected to the member. */
  isReached(entry: Entry): boolean
  /** Describes a member that no gateway reaches, from its own report if there is one. */
  fromPeer(peer: Peer): Entry
}

const REPLICAS: EntryKind<ReplicaReport> = {
  role: 'replica',
  of: ({ replicas }) => replicas,
  isReached: ({ phase }) => phase !== 'unreachable',
  fromPeer: ({ id, address, report }) => ({
    id,
    address: address ?? id,
    phase: replicaPhaseOf(report),
    phaseSeconds: null,
    head: report?.head ?? null,
    lag: null,
    routable: false,
    conditions: report?.conditions ?? [],
  }),
}

const MASTERS: EntryKind<MasterReport> = {
  role: 'master',
  of: ({ masters }) => masters,
  isReached: ({ client }) => client !== 'unlinked',
  fromPeer: ({ id, address, report }) => ({
    id,
    address: address ?? id,
    client: clientPhaseOf(report),
    clientSeconds: null,
    head: report?.head ?? null,
    behind: null,
    conditions: report?.conditions ?? [],
  }),
}

/** Derives a replica's phase from its own report. */
function replicaPhaseOf(report: Peer['report']): ReplicaReport['phase'] {
  if (report === undefined) return 'unreachable'
  return report.conditions.includes('replica/catching-up') ? 'catchingUp' : 'ready'
}

/**
 * Derives the state of a master's connection to its node from the master's own report. It is `unlinked` if
 * the master itself is not reached.
 */
function clientPhaseOf(report: Peer['report']): MasterReport['client'] {
  if (report === undefined) return 'unlinked'
  return report.conditions.includes('master/client-unreachable') ? 'unreachable' : 'connected'
}

/** Lists each replica once. A replica counts as routable if any gateway routes to it. */
function mergeReplicas(all: readonly GatewayReport[], reachability: Reachability): ReplicaReport[] {
  const byAddress = Map.groupBy(all.flatMap(REPLICAS.of), ({ address }) => address)
  return mergeEntries(all, reachability, REPLICAS).map((entry) => {
    const same = REPLICAS.isReached(entry) ? (byAddress.get(entry.address) ?? []) : []
    return { ...entry, routable: same.some(({ routable }) => routable) }
  })
}

/** Chooses one entry for each member of a role from the statuses of all gateways, and sorts them by id. */
function mergeEntries<
  Entry extends {
    readonly id: string
    readonly address: string
    readonly conditions?: readonly ConditionCode[]
  },
>(all: readonly GatewayReport[], { peers, find }: Reachability, kind: EntryKind<Entry>): Entry[] {
  const byPeer = Map.groupBy(all.flatMap(kind.of), ({ address, id }) => find(kind.role, address, id))
  return peers
    .filter(({ role }) => role === kind.role)
    .map((peer) => {
      // Prefer the entry of a gateway that reaches the member. Use that of a gateway that does not reach it only if the
      // member has sent no report of its own.
      const entries = byPeer.get(peer) ?? []
      const reached = peer.state === 'up' ? entries.find(kind.isReached) : undefined
      const lost = peer.report === undefined ? entries.find((one) => !kind.isReached(one)) : undefined
      const entry = reached ?? lost ?? kind.fromPeer(peer)
      return { ...entry, id: reached?.id ?? peer.id, conditions: conditionsOf(peer, entry.conditions) }
    })
    .sort((a, b) => compare(a.id, b.id))
}

/**
 * Returns the union of the conditions in a member's own report and those in a gateway's status (`seen`). Only
 * the latter include the conditions of the member's threads.
 */
export function conditionsOf({ report }: Peer, seen: readonly ConditionCode[] = []): ConditionCode[] {
  return [...new Set([...seen, ...(report?.conditions ?? [])])]
}

type ReadCounts = NonNullable<GatewayReport['readsInLastMinute']>

/** Adds up the read counts of several gateways, and keeps the most frequently forwarded methods. */
function sumReads(all: readonly ReadCounts[]): ReadCounts {
  const bySource: Record<string, number> = {}
  for (const [source, count] of all.flatMap((reads) => Object.entries(reads.bySource)))
    bySource[source] = (bySource[source] ?? 0) + count

  const groups = Map.groupBy(
    all.flatMap(({ forwarded }) => forwarded),
    ({ method, text }) => `${method} ${text}`,
  )
  return {
    bySource,
    compared: sum(all.map(({ compared = 0 }) => compared)),
    calls: sum(all.map(({ calls = 0 }) => calls)),
    forwardedCalls: sum(all.map(({ forwardedCalls = 0 }) => forwardedCalls)),
    forwarded: [...groups.values()]
      .map((same) => same.reduce((total, { count }) => ({ ...total, count: total.count + count })))
      .sort((a, b) => b.count - a.count)
      .slice(0, FORWARDED_MAX),
  }
}
