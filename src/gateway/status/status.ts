/**
 * The `GET /status` endpoint: reports the served head and every replica and master that the gateway knows of.
 * `drover status` and `drover dev` read it.
 */
import type { JsonInteger } from '#base/lib/json-integer.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Part } from '#ethereum/chain/part.ts'
import type { Status } from '#cluster/link/client.ts'
import type { ReplicaStatus } from '#cluster/link/codec/link.ts'
import type {
  ClientState,
  ClientSummary,
  MasterStatus,
  PortableSummary,
  StopReport,
  UntrustedRules,
} from '#cluster/link/codec/master-status.ts'
import { RECORD_VERSIONS_READ } from '#cluster/net/versions.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import type { GroupStatus } from '#gateway/head/group-status.ts'
import { masterStatus } from '#gateway/forward/master-selector.ts'
import type { Identity, LinksView } from '#gateway/routing/links.ts'
import type { SyncStatus } from '#ethereum/rpc/methods/sync-status.ts'
import type { AppliedBlock, ServedHead, StatusTimestamps } from './status-timestamps.ts'
import type { ReadsSummary } from './recent-reads.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'

export interface GatewayStatus {
  readonly id: string
  /** How reads at the head are served. */
  readonly service: 'serving' | 'stale head' | 'through the node' | 'finalized blocks only' | 'refusing'
  /** Present while `/ready` fails. */
  readonly notReadyReason?: string | undefined
  readonly isDraining?: boolean | undefined
  /** The newest feed record version of its release. Absent in the status of release 0.4.0. */
  readonly recordVersion?: number
  /** Time since the gateway started. */
  readonly upSeconds: number
  readonly cluster: string | null
  readonly chainId: JsonInteger | null
  readonly generation: number | null
  /** Present if the gateway belongs to a gateway group. All other fields describe the served feed. */
  readonly group?: GroupStatus | undefined
  readonly head: {
    readonly number: number
    readonly hash: string
    readonly position: number
    /** Time since this gateway started serving this head. */
    readonly ageSeconds: number
  } | null
  /** Present while the head lags or has stopped, as in `eth_syncing`. */
  readonly syncing?: SyncStatus | undefined
  /** The most recently served heads, newest first. */
  readonly heads: readonly ServedHead[]
  /** When the replicas applied the latest blocks. */
  readonly applied?: readonly AppliedBlock[]
  readonly safe: number | null
  readonly finalized: number | null
  /** The highest block that any replica reports as proven. */
  readonly verified: number | null
  readonly replicas: readonly ReplicaSummary[]
  readonly masters: readonly MasterSummary[]
  /** The master that last moved the head, and so publishes without waiting for the others. */
  readonly leader: string | null
  /** Present if two masters have derived different changes for a block. */
  readonly mismatch?: string | undefined
  /** Present while a master cannot prove its next block. */
  readonly stopped?: StopReport | undefined
  /** Present while a master has no trusted rules for its node's head. `source` is where its state comes from. */
  readonly rules?: (UntrustedRules & { readonly source?: string | undefined }) | undefined
  /** The masters' merged reports on portable calls. Present together with `rules`. */
  readonly portable?: PortableSummary | undefined
  /** Codes of the gateway's active conditions (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
  /** Request counts: the total since startup, those in flight, and those in the last full second. */
  readonly requests: number
  readonly inFlight: number
  readonly requestsPerSecond: number
  /** Requests that were rejected or could not be served. */
  readonly failedInLastMinute: number
  /** All requests of the last five seconds, and those of them that failed. */
  readonly recent: { readonly requests: number; readonly failed: number }
  /** The methods whose latest calls were all rejected or timed out. */
  readonly failingMethods?: readonly string[]
  /** The reads of the last minute, by their source. Absent in the status of an older release. */
  readonly readsInLastMinute?: ReadsSummary
  /** Transactions that the gateway tracks until a block includes them. */
  readonly pendingTransactions: number
  readonly selfCheck?: SelfCheckReport
  /** The error of the replica in the gateway's process, while that is down. */
  readonly replicaError?: string | undefined
  /** The workers that are running, one in each RPC thread. */
  readonly workers?: readonly WorkerSummary[]
}

export interface WorkerSummary {
  /** The worker's number, counted from 1. A replacement has the number of its predecessor. */
  readonly number: number
  readonly pid: number
  readonly state: 'starting' | 'ready' | 'unready' | 'unresponsive'
  readonly connections: number
  readonly requests: number
  readonly isCoordinator: boolean
}

export interface ReplicaSummary
  extends Partial<Pick<ReplicaStatus, 'chainFrom' | 'syncProgress' | 'joinFrom'>> {
  readonly address: string
  readonly id: string
  readonly phase: ReplicaStatus['phase'] | 'unreachable'
  /** Time in this phase as observed by this gateway; null if the replica has never connected. */
  readonly phaseSeconds: number | null
  readonly position: number | null
  readonly head: number | null
  /**
   * Blocks behind the highest block that any master has announced on the feed; null while the replica is
   * unreachable.
   */
  readonly lag: number | null
  readonly inFlight: number
  /** The number of its RPC threads that are connected. Each has its own link, or *stream*. */
  readonly streams: number
  /** True if it can serve the served head. */
  readonly routable: boolean
  /** The first position that the feed retains, as last seen by the replica. */
  readonly feedFirst: number | null
  /**
   * How long the feed would retain the replica's next record if the replica stopped now. Null if unknown, or
   * if unlimited (`feedFirst` is 0).
   */
  readonly feedCoverSeconds: number | null
  /** Time since the replica last received a feed record. */
  readonly feedSilentSeconds: number | null
  /** Codes of its active conditions (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
  /** The newest feed record version that it can read; null while it is unreachable. */
  readonly recordVersion: number | null
  /**
   * True if its store was attached to a running node, and so started with partial state
   * (docs/internals/replica.md#state-sync).
   */
  readonly hasPartialState: boolean
  /** The oldest block whose state it serves. Absent while it is unreachable, and if it holds no state. */
  readonly stateFrom?: number
  /** Present if it stores only this part of the chain. */
  readonly holds?: Part
  /** Present if it never copies the full state (`--state on-demand`). */
  readonly isOnDemand?: true
}

export interface MasterSummary {
  readonly address: string
  readonly id: string
  /** The state of its node; `unlinked` while the master itself is unreachable. */
  readonly client: ClientState | 'unlinked'
  /** How long the node has been in this state; null if the master has never connected. */
  readonly clientSeconds: number | null
  /** The node's head block number. */
  readonly head: number | null
  /** Blocks behind the highest head that is decided on the feed. */
  readonly behind: number | null
  readonly inFlight: number
  /** Condition codes, as for a replica. */
  readonly conditions: readonly ConditionCode[]
  readonly recordVersion: number | null
  /** What its node serves. Absent while the master is unreachable. */
  readonly profile?: ClientSummary
}

export interface StatusInputs
  extends Pick<GatewayStatus, 'id' | 'service' | 'notReadyReason' | 'isDraining' | 'group' | 'syncing'> {
  readonly links: LinksView
  readonly served: HeadContext | undefined
  readonly times: StatusTimestamps
  /** The addresses of the replicas' links that can serve the served head. */
  readonly holders: readonly string[]
  readonly conditions: readonly ConditionCode[]
  readonly traffic: Pick<
    GatewayStatus,
    | 'requests'
    | 'inFlight'
    | 'requestsPerSecond'
    | 'failedInLastMinute'
    | 'recent'
    | 'failingMethods'
    | 'readsInLastMinute'
    | 'pendingTransactions'
    | 'selfCheck'
  >
}

/** Builds the response of `GET /status`. */
export function describeGateway(inputs: StatusInputs): GatewayStatus {
  const { served, links, times } = inputs
  const heads = times.heads()
  const identity: Identity | undefined = links.identity()

  const replicas = links.all('replica').flatMap((link) => replicaStatus(link.lastStatus()?.status) ?? [])
  const verified = Math.max(-1, ...replicas.map((status) => status.verifiedNumber ?? -1))
  const highest = Math.max(
    served?.head.number ?? 0,
    ...replicas.map((status) => status.announcedNumber ?? status.head.head.number),
  )

  const masters = responsiveMasters(inputs)
  const untrusted = masters.find(({ rules }) => rules)

  return {
    id: inputs.id,
    service: inputs.service,
    notReadyReason: inputs.notReadyReason,
    isDraining: inputs.isDraining,
    recordVersion: RECORD_VERSIONS_READ.to,
    upSeconds: times.upSeconds(),
    cluster: identity?.cluster ?? null,
    chainId: identity?.chainId ?? null,
    generation: identity?.generation ?? null,
    head: describeHead(served, heads),
    ...(inputs.group && { group: inputs.group }),
    ...(inputs.syncing && { syncing: inputs.syncing }),
    heads,
    applied: times.applied(),
    safe: served?.safe.number ?? null,
    finalized: served?.finalized.number ?? null,
    verified: verified < 0 ? null : verified,
    replicas: links.members('replica').map((address) => describeReplica(address, inputs, highest)),
    masters: links.members('master').map((address) => describeMaster(address, inputs)),
    leader: masters.find(({ leader }) => leader !== undefined)?.leader ?? null,
    mismatch: masters.find(({ mismatch }) => mismatch !== undefined)?.mismatch,
    stopped: masters.find(({ stopped }) => stopped !== undefined)?.stopped,
    rules: untrusted?.rules && { ...untrusted.rules, source: untrusted.client.profile?.source },
    portable: mergePortable(masters.flatMap(({ portable }) => portable ?? [])),
    conditions: inputs.conditions,
    ...inputs.traffic,
  }
}

function describeHead(served: HeadContext | undefined, heads: readonly ServedHead[]): GatewayStatus['head'] {
  if (served === undefined) return null

  const ageSeconds = Math.floor((heads[0]?.ageMs ?? 0) / 1_000)
  return { ...served.head, position: feedPositionOf(served), ageSeconds }
}

/**
 * Merges the masters' reports on portable calls. Portable calls are `on` only if every master says so, and
 * otherwise `off` or `suspended`. A failed probe (`problem`) is reported only if all masters have one,
 * because one node whose probes succeed is enough. With `off`, `problem` is why a master's node is not listed.
 */
function mergePortable(all: readonly PortableSummary[]): PortableSummary | undefined {
  const first = all.find(({ state }) => state !== 'on') ?? all[0]
  if (first === undefined) return undefined

  return {
    state: first.state,
    samples: all.reduce((sum, { samples }) => sum + samples, 0),
    problem: first.state === 'off' || all.every(({ problem }) => problem) ? first.problem : undefined,
    difference: all.find(({ difference }) => difference)?.difference,
  }
}

/** Summarizes one replica. Its lag is measured from the block number `highest`. */
function describeReplica(address: string, inputs: StatusInputs, highest: number): ReplicaSummary {
  const streams = inputs.links.all('replica').filter(({ group }) => group === address)
  // Use the status from any of its RPC threads, because all of them read the same store.
  const link = inputs.links.get(address) ?? streams[0]
  const status = inputs.times.isResponsive(address) ? replicaStatus(link?.lastStatus()?.status) : undefined

  return {
    address,
    id: inputs.links.nameOf(address),
    phase: status?.phase ?? 'unreachable',
    phaseSeconds: inputs.times.stateSeconds(address),
    position: status?.head.position ?? null,
    head: status?.head.head.number ?? null,
    lag: status === undefined ? null : Math.max(0, highest - status.head.head.number),
    inFlight: streams.reduce((sum, stream) => sum + stream.inFlight(), 0),
    streams: streams.length,
    routable: streams.some((stream) => inputs.holders.includes(stream.address)),
    feedFirst: status?.feedFirst ?? null,
    feedCoverSeconds: status?.feedCoverSeconds ?? null,
    feedSilentSeconds: status?.feedSilentSeconds ?? null,
    conditions: status?.conditions ?? [],
    recordVersion: link?.member.recordVersion ?? null,
    ...(link?.member.holds && { holds: link.member.holds }),
    ...(link?.member.isOnDemand && { isOnDemand: true }),
    hasPartialState: status?.hasPartialState === true,
    ...(status && link?.member.holds !== 'index' && { stateFrom: status.historyFrom }),
    ...(status?.hasPartialState && {
      chainFrom: status.backfilledFrom ?? status.chainFrom,
      syncProgress: status.syncProgress,
      joinFrom: status.joinFrom,
    }),
  }
}

function replicaStatus(status: Status | undefined): ReplicaStatus | undefined {
  return status?.kind === 'status' ? status : undefined
}

function describeMaster(address: string, { links, times }: StatusInputs): MasterSummary {
  const link = links.get(address)
  const status = times.isResponsive(address) ? masterStatus(link?.lastStatus()?.status) : undefined
  const client = status?.client

  return {
    address,
    id: links.nameOf(address),
    client: client?.state ?? 'unlinked',
    clientSeconds: times.stateSeconds(address),
    head: client?.number ?? null,
    behind: client?.behind ?? null,
    ...(client?.profile && { profile: client.profile }),
    inFlight: link?.inFlight() ?? 0,
    conditions: status?.conditions ?? [],
    recordVersion: link?.member.recordVersion ?? null,
  }
}

/** Returns the statuses of the responsive masters. The one that has read the most of the feed is first. */
function responsiveMasters({ links, times }: StatusInputs): readonly MasterStatus[] {
  const responsive = links.all('master').filter(({ group }) => times.isResponsive(group))
  return responsive
    .flatMap((link) => masterStatus(link.lastStatus()?.status) ?? [])
    .toSorted((a, b) => b.applied - a.applied)
}
