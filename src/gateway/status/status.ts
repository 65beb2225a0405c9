/** The page GET /status: the served head, and every replica and master of the directory. `drover status` and `drover dev` read it. */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Part } from '#chain/part.ts'
import type { Status } from '#link/client.ts'
import type { ReplicaStatus } from '#link/codec/link.ts'
import type { ClientState, DisputeReport, MasterStatus } from '#link/codec/master-status.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import type { FrontStatus } from '#gateway/group/front.ts'
import { masterStatus } from '#gateway/forward/masters.ts'
import type { Identity, Links } from '#gateway/routing/links.ts'
import type { ServedHead, Times } from './times.ts'

export interface GatewayStatus {
  /** Since the gateway's start. */
  readonly upSeconds: number
  readonly cluster: string | null
  readonly chainId: number | null
  readonly generation: number | null
  /** Present if the gateway shares its head. All other fields describe the served feed. */
  readonly front?: FrontStatus | undefined
  readonly head: {
    readonly number: number
    readonly hash: string
    readonly position: number
    /** Since this gateway began to serve it. */
    readonly ageSeconds: number
  } | null
  /** The newest ones that were served, newest first. */
  readonly heads: readonly ServedHead[]
  readonly safe: number | null
  readonly finalized: number | null
  /** The highest block that some replica has seen proven. */
  readonly verified: number | null
  readonly replicas: readonly ReplicaLine[]
  readonly masters: readonly MasterLine[]
  /** In an overlay: names of further replicas, which have stopped lately, are avoided or are out of reach. */
  readonly unlisted?: readonly string[] | undefined
  /** The master that publishes blocks at once, as the masters judge from the feed. */
  readonly leader: string | null
  /** Present while a dispute of two masters stops the head. */
  readonly dispute?: DisputeReport | undefined
  /** Codes of the conditions that the gateway is in (telemetry/condition-table.ts). */
  readonly conditions: readonly string[]
  /** HTTP requests since the start, those answered now, and those in the last whole second. */
  readonly requests: number
  readonly inFlight: number
  readonly requestsPerSecond: number
  /** Requests that were refused or got no answer. */
  readonly failedInLastMinute: number
  /** Transactions kept until a block has them. */
  readonly pendingTransactions: number
}

export interface ReplicaLine extends Partial<Pick<ReplicaStatus, 'chainFrom' | 'fills' | 'joinFrom'>> {
  readonly address: string
  readonly id: string
  readonly phase: ReplicaStatus['phase'] | 'away'
  /** Time in this phase, as this gateway saw it; null if the replica was never linked. */
  readonly phaseSeconds: number | null
  readonly position: number | null
  readonly head: number | null
  /** Blocks behind the highest block announced; null while away. */
  readonly lag: number | null
  readonly inFlight: number
  /** Its answer threads that are linked. */
  readonly streams: number
  readonly routable: boolean
  /** First position that the feed holds, as the replica saw it last. */
  readonly feedFirst: number | null
  /**
   * How long the feed would keep the store's next record if the store stopped now. Null if unknown, or if
   * unlimited (feedFirst is 0).
   */
  readonly feedCoverSeconds: number | null
  /** Time since the replica last heard a record of the feed. */
  readonly feedSilentSeconds: number | null
  /** Codes of the conditions that it is in (telemetry/condition-table.ts). */
  readonly conditions: readonly string[]
  /** Newest schema of the feed's records that it reads; null while away. */
  readonly recordVersion: number | null
  /** Its store began beside a running node (docs/attach.md). */
  readonly hasHoles: boolean
  /** Present if it holds only this part. */
  readonly holds?: Part
}

export interface MasterLine {
  readonly address: string
  readonly id: string
  /** The state of its execution client; `unlinked` while the master itself cannot be asked. */
  readonly client: ClientState | 'unlinked'
  /** The client's time in this state; null if the master was never linked. */
  readonly clientSeconds: number | null
  /** The client's head. */
  readonly head: number | null
  /** Blocks below the highest head that is decided on the feed. */
  readonly behind: number | null
  readonly inFlight: number
  /** Condition codes, as for a replica. */
  readonly conditions: readonly string[]
  readonly recordVersion: number | null
}

export interface StatusFacts extends Pick<GatewayStatus, 'unlisted' | 'front'> {
  readonly links: Omit<Links, 'within'>
  readonly served: HeadContext | undefined
  readonly times: Times
  readonly holders: readonly string[]
  readonly conditions: readonly string[]
  readonly traffic: Pick<
    GatewayStatus,
    'requests' | 'inFlight' | 'requestsPerSecond' | 'failedInLastMinute' | 'pendingTransactions'
  >
}

export function describeGateway(facts: StatusFacts): GatewayStatus {
  const { served, links, times } = facts
  const heads = times.heads()
  const identity: Identity | undefined = links.identity()
  const known = links.all('replica').flatMap((link) => replicaStatus(link.heard()?.status) ?? [])
  const verified = Math.max(-1, ...known.map((status) => status.verifiedNumber ?? -1))
  const masters = heardMasters(facts)
  const highest = Math.max(
    served?.head.number ?? 0,
    ...known.map((s) => s.announcedNumber ?? s.head.head.number),
  )
  return {
    upSeconds: times.upSeconds(),
    cluster: identity?.cluster ?? null,
    chainId: identity?.chainId ?? null,
    generation: identity?.generation ?? null,
    head:
      served === undefined
        ? null
        : {
            ...served.head,
            position: feedPositionOf(served),
            ageSeconds: Math.floor((heads[0]?.ageMs ?? 0) / 1_000),
          },
    ...(facts.front && { front: facts.front }),
    heads,
    safe: served?.safe.number ?? null,
    finalized: served?.finalized.number ?? null,
    verified: verified < 0 ? null : verified,
    replicas: links.members('replica').map((address) => describeReplica(address, facts, highest)),
    masters: links.members('master').map((address) => describeMaster(address, facts)),
    ...(facts.unlisted && { unlisted: facts.unlisted }),
    leader: masters.find(({ leader }) => leader !== undefined)?.leader ?? null,
    dispute: masters.find(({ dispute }) => dispute !== undefined)?.dispute,
    conditions: facts.conditions,
    ...facts.traffic,
  }
}

function describeReplica(address: string, facts: StatusFacts, highest: number): ReplicaLine {
  const streams = facts.links.all('replica').filter(({ group }) => group === address)
  // All streams read one store, so the status of any will do.
  const link = facts.links.get(address) ?? streams[0]
  const status = facts.times.isHeard(address) ? replicaStatus(link?.heard()?.status) : undefined
  return {
    address,
    id: facts.links.nameOf(address),
    phase: status?.phase ?? 'away',
    phaseSeconds: facts.times.stateSeconds(address),
    position: status?.head.position ?? null,
    head: status?.head.head.number ?? null,
    lag: status === undefined ? null : Math.max(0, highest - status.head.head.number),
    inFlight: streams.reduce((sum, stream) => sum + stream.inFlight(), 0),
    streams: streams.length,
    routable: streams.some((stream) => facts.holders.includes(stream.address)),
    feedFirst: status?.feedFirst ?? null,
    feedCoverSeconds: status?.feedCoverSeconds ?? null,
    feedSilentSeconds: status?.feedSilentSeconds ?? null,
    conditions: status?.conditions ?? [],
    recordVersion: link?.member.recordVersion ?? null,
    ...(link?.member.holds && { holds: link.member.holds }),
    hasHoles: status?.hasHoles === true,
    ...(status?.hasHoles && {
      chainFrom: status.olderFrom ?? status.chainFrom,
      fills: status.fills,
      joinFrom: status.joinFrom,
    }),
  }
}

function replicaStatus(status: Status | undefined): ReplicaStatus | undefined {
  return status?.kind === 'status' ? status : undefined
}

function describeMaster(address: string, { links, times }: StatusFacts): MasterLine {
  const link = links.get(address)
  const status = times.isHeard(address) ? masterStatus(link?.heard()?.status) : undefined
  const client = status?.client
  return {
    address,
    id: links.nameOf(address),
    client: client?.state ?? 'unlinked',
    clientSeconds: times.stateSeconds(address),
    head: client?.number ?? null,
    behind: client?.behind ?? null,
    inFlight: link?.inFlight() ?? 0,
    conditions: status?.conditions ?? [],
    recordVersion: link?.member.recordVersion ?? null,
  }
}

/** The master that has read most of the feed is first. */
function heardMasters({ links, times }: StatusFacts): readonly MasterStatus[] {
  const heard = links.all('master').filter(({ group }) => times.isHeard(group))
  return heard
    .flatMap((link) => masterStatus(link.heard()?.status) ?? [])
    .toSorted((a, b) => b.applied - a.applied)
}
