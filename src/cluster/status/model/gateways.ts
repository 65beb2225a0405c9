/** Combines the statuses of all gateways: what callers get at each, and one report of the replicas and masters. */
import type { Gateway } from '#cluster/status/contract.ts'
import type { GatewayReport, MasterReport, ReplicaReport } from '#cluster/status/gateway-report.ts'
import { compare, hostOfPeer, type Peer, type Reachability } from './reachability.ts'
import { OUTAGE_WAIT_MS } from '#cluster/link/requests.ts'
import { sumSelfChecks } from '#cluster/link/self-check-report.ts'
import { COLLECT_TIMEOUT_MS } from '#cluster/status/reports/collect.ts'
import { sum } from './traffic.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'

/** A gateway counts as failing requests if this many, and this share, have failed in the last few seconds. */
const FAILURES_MIN = { count: 2, share: 0.01 }
const MOST_FAILURES_MIN = { count: 10, share: 0.5 }
/** A wallet can do nothing without these, however many reads succeed. */
const WALLET_METHODS = ['eth_getTransactionCount', 'eth_sendRawTransaction', 'eth_getTransactionReceipt']
const FORWARDED_MAX = 5
/** A gateway holds a transaction this long for a master to return, so a shorter outage fails none. */
const OUTAGE_WAIT_SECONDS = OUTAGE_WAIT_MS / 1_000

/** Lists the gateways by name. One without a current status is `unknown`. */
export function describeGateways({ peers }: Reachability): Gateway[] {
  const statuses = peers.flatMap(({ gateway }) => gateway ?? [])
  return gatewaysIn(peers).map((peer) => {
    const identity = { id: peer.id, host: hostOfPeer(peer) }
    const status = peer.gateway
    if (status === undefined) return { ...identity, ...UNHEARD, ...(peer.report && STARTING) }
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

const UNHEARD = {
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
const STARTING = { service: 'refusing', isReady: false, reason: 'this gateway is starting' } as const

function failuresOf(status: GatewayReport): Gateway['failures'] {
  const { syncing, conditions, masters } = status
  const isStalled =
    conditions.includes('gateway/head-stalled') && !conditions.includes('gateway/following-node')
  const found = [
    (syncing !== undefined || isStalled || conditions.includes('gateway/head-held')) && 'stale reads',
    masters.length > 0 && !masters.some(isUsable) && 'transactions',
    WALLET_METHODS.some((method) => status.failingMethods?.includes(method)) && 'wallets',
    fails(status, MOST_FAILURES_MIN) && 'most requests',
  ] as const
  return found.filter((failure) => failure !== false)
}

function isUsable({ client, clientSeconds, conditions = [] }: MasterReport): boolean {
  if (conditions.includes('master/client-behind')) return false
  if (client === 'connected' || client === 'maintenance') return true
  return (
    (clientSeconds ?? Infinity) < OUTAGE_WAIT_SECONDS && !conditions.includes('master/client-unreachable')
  )
}

function fails({ recent }: GatewayReport, { count, share }: typeof FAILURES_MIN): boolean {
  return recent.failed >= Math.max(count, share * recent.requests)
}

/**
 * Returns a gateway's head as of the latest report. The gateways of a group switch heads together, but report at
 * different moments. One that lacks a head from before the collection really lags.
 */
function currentHead(
  { head, group, notReadyReason }: GatewayReport,
  all: readonly GatewayReport[],
): number | null {
  if (head === null || group === undefined || notReadyReason !== undefined) return head?.number ?? null
  const later = all.flatMap((other) =>
    other.group
      ? other.heads.slice(
          0,
          Math.max(
            0,
            other.heads.findIndex(({ hash }) => hash === head.hash),
          ),
        )
      : [],
  )
  const lags = later.some(({ ageMs }) => ageMs > COLLECT_TIMEOUT_MS)
  return lags ? head.number : Math.max(head.number, ...later.map(({ number }) => number))
}

/** Returns the gateways among `peers`, sorted by name. */
export function gatewaysIn(peers: readonly Peer[]): Peer[] {
  return peers.filter(({ role }) => role === 'gateway').sort((a, b) => compare(a.id, b.id))
}

/**
 * Merges the gateways' statuses into one. It has the highest served head, the sum of the traffic, and each replica and
 * master as a gateway that reaches it sees it, or else as it reports itself.
 *
 * @returns undefined if no gateway has a current status
 */
export function mergeGateways(reachability: Reachability): GatewayReport | undefined {
  const all = reachability.peers.flatMap(({ gateway }) => gateway ?? [])
  const [base] = all.toSorted((a, b) => (b.head?.number ?? -1) - (a.head?.number ?? -1))
  if (base === undefined) return undefined
  const first = <Key extends 'leader' | 'mismatch' | 'stopped' | 'rules' | 'portable' | 'syncing'>(
    key: Key,
  ) => all.find((status) => status[key] != null)?.[key] ?? base[key]
  const reads = all.flatMap(({ readsInLastMinute }) => readsInLastMinute ?? [])
  return {
    ...base,
    leader: first('leader'),
    mismatch: first('mismatch'),
    stopped: first('stopped'),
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
  return { replicas: mergeReplicas(all, reachability), masters: mergeLines(all, reachability, MASTERS) }
}

interface LineKind<Line> {
  readonly role: 'replica' | 'master'
  of(status: GatewayReport): readonly Line[]
  isReached(line: Line): boolean
  /** Describes a member that no gateway reaches, from its own report if there is one. */
  fromPeer(peer: Peer): Line
}

const REPLICAS: LineKind<ReplicaReport> = {
  role: 'replica',
  of: ({ replicas }) => replicas,
  isReached: ({ phase }) => phase !== 'unreachable',
  fromPeer: ({ id, address, report }) => ({
    id,
    address: address ?? id,
    phase:
      report === undefined
        ? 'unreachable'
        : report.conditions.includes('replica/catching-up')
          ? 'catchingUp'
          : 'ready',
    phaseSeconds: null,
    head: report?.head ?? null,
    lag: null,
    routable: false,
    conditions: report?.conditions ?? [],
  }),
}

const MASTERS: LineKind<MasterReport> = {
  role: 'master',
  of: ({ masters }) => masters,
  isReached: ({ client }) => client !== 'unlinked',
  fromPeer: ({ id, address, report }) => ({
    id,
    address: address ?? id,
    client:
      report === undefined
        ? 'unlinked'
        : report.conditions.includes('master/client-unreachable')
          ? 'unreachable'
          : 'connected',
    clientSeconds: null,
    head: report?.head ?? null,
    behind: null,
    conditions: report?.conditions ?? [],
  }),
}

function mergeReplicas(all: readonly GatewayReport[], reachability: Reachability): ReplicaReport[] {
  const byAddress = Map.groupBy(all.flatMap(REPLICAS.of), ({ address }) => address)
  return mergeLines(all, reachability, REPLICAS).map((line) => {
    const same = REPLICAS.isReached(line) ? (byAddress.get(line.address) ?? []) : []
    return { ...line, routable: same.some(({ routable }) => routable) }
  })
}

function mergeLines<
  Line extends {
    readonly id: string
    readonly address: string
    readonly conditions?: readonly ConditionCode[]
  },
>(all: readonly GatewayReport[], { peers, find }: Reachability, kind: LineKind<Line>): Line[] {
  const byPeer = Map.groupBy(all.flatMap(kind.of), ({ address, id }) => find(kind.role, address, id))
  return peers
    .filter(({ role }) => role === kind.role)
    .map((peer) => {
      const lines = byPeer.get(peer) ?? []
      const reached = peer.state === 'up' ? lines.find(kind.isReached) : undefined
      const lost = peer.report === undefined ? lines.find((line) => !kind.isReached(line)) : undefined
      const line = reached ?? lost ?? kind.fromPeer(peer)
      return { ...line, id: reached?.id ?? peer.id, conditions: conditionsOf(peer, line.conditions) }
    })
    .sort((a, b) => compare(a.id, b.id))
}

/** Joins the conditions in a member's own report with those that a gateway has seen, which include its threads'. */
export function conditionsOf({ report }: Peer, seen: readonly ConditionCode[] = []): ConditionCode[] {
  return [...new Set([...seen, ...(report?.conditions ?? [])])]
}

type ReadCounts = NonNullable<GatewayReport['readsInLastMinute']>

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
