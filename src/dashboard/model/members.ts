/**
 * Derives the displayed state of each member. A member's own status takes precedence; the gateways' merged
 * report is the fallback if the dashboard has no link to that member.
 */
import type { BlockTimeline, ResourceUsage, Member, MemberState } from '#dashboard/contract.ts'
import { type GatewayReport, isStalled } from '#dashboard/gateway-report.ts'
import { type ClientPhase, clientState, isFarBehind, replicaState } from '#dashboard/states.ts'
import type { ConditionCode } from '#telemetry/condition-table.ts'
import type { EventLog, MemberObservation } from './event-log.ts'
import type { MemberStatuses } from './member-statuses.ts'
import type { BlockTimelines } from './block-timelines.ts'
import { conditionsOf, gatewaysIn, mergeMembers } from './gateways.ts'
import { isStarting, type Peer, type Reachability } from './reachability.ts'
import { estimateCatchUpMs } from './sync-rate.ts'

/**
 * For this long after the dashboard starts, a member that has never reported counts as starting, not down.
 */
const START_MS = 5_000
/**
 * The slowest replica is unroutable for a few milliseconds after each block. Gaps shorter than this are not
 * shown.
 */
const ROUTABLE_GRACE_MS = 1_500
/**
 * A master counts as stalled once a block has been unpublished for this many block times, but not before
 * `UNPUBLISHED_MS_MIN`.
 */
const UNPUBLISHED_BLOCKS = 3
const UNPUBLISHED_MS_MIN = 3_000
/** Assumed until two blocks have been seen: the longest block time among common chains. */
const BLOCK_TIME_MS_DEFAULT = 12_000
/** The conditions under which a member processes no more blocks, however small its lag still is. */
const STALLING: Readonly<Record<'master' | 'replica', readonly ConditionCode[]>> = {
  master: [
    'master/block-rejected',
    'master/reorg-too-deep',
    'master/client-unsupported',
    'fork/stopped',
    'store/disk-low',
  ],
  replica: ['replica/bad-frame', 'replica/wrong-state', 'store/disk-low'],
}

export interface MemberInputs {
  readonly at: number
  readonly startedAt: number
  readonly reachability: Reachability
  /** The id of the gateway that pushes its status. */
  readonly followed: string | undefined
  /** The gateways' merged report, kept while none responds. Undefined before the first one. */
  readonly report: GatewayReport | undefined
  readonly gatewayAt: number
  /** When the gateway last reported each replica as routable, by address. */
  readonly routableAt: ReadonlyMap<string, number>
  /** Undefined if the dashboard has no connection of its own to an execution client. */
  readonly isClientConnected: boolean | undefined
  readonly clientVersion: string | null
  readonly leader: string | undefined
  /** Block number of the newest frame; undefined while the feed is not followed. */
  readonly feedHead: number | undefined
  readonly blockTimeMs: number | null
}

export interface MemberDeps {
  readonly statuses: MemberStatuses
  readonly timelines: BlockTimelines
  readonly eventLog: EventLog
  readonly costOf: (id: string) => ResourceUsage | null
}

type MemberRow = MemberObservation &
  Partial<Pick<Member, 'active' | 'head' | 'behind' | 'catchUpMs' | 'version' | 'conditions'>>

/**
 * Returns the status of the execution client, masters, replicas and gateways, and records their states in the
 * event log.
 */
export function describeMembers(facts: MemberInputs, deps: MemberDeps): readonly Member[] {
  const { report, reachability } = facts
  // Without any gateway's status, the members' own reports are all there is.
  const { masters, replicas } = report ?? mergeMembers([], reachability)
  const shown: readonly MemberRow[] = [
    client(facts, deps),
    ...masters.map((line) => master(line, facts, deps)),
    ...replicas.map((line) => replica(line, facts, deps)),
    ...gateways(facts),
  ]
  return shown.map((one) => {
    const { began: _, knownSince: __, ...member } = one
    const rest = {
      active: member.state === 'at head',
      address: null,
      head: null,
      behind: null,
      catchUpMs: null,
      version: null,
      conditions: [],
    }
    return {
      ...rest,
      ...member,
      notReadyReason:
        one.role === 'client'
          ? undefined
          : whyNotReady(reachability.find(one.role, one.address ?? '', one.id)),
      ...deps.eventLog.observe(one, facts.at),
      cost: deps.costOf(one.id) ?? (one.role === 'gateway' && one.active ? deps.costOf('gateway') : null),
    }
  })
}

function whyNotReady(peer: Peer | undefined): string | undefined {
  if (peer?.unheard !== undefined) return 'its report did not arrive, so its state is unknown'
  return peer?.report?.notReadyReason ?? peer?.gateway?.status.notReadyReason
}

function client(facts: MemberInputs, { timelines, statuses }: MemberDeps): MemberRow {
  const { at, report } = facts
  const phases = (report?.masters ?? []).map((line) => clientPhase(line, statuses, at))
  // The dashboard follows one execution client, but a master may be connected to another.
  const state =
    facts.isClientConnected === false && !phases.includes('connected')
      ? unreachableState(facts, undefined)
      : clientState(phases, report !== undefined && isStalled(report))
  return {
    id: 'client',
    role: 'client',
    state,
    head: clientHead(facts, { timelines, statuses }),
    version: facts.clientVersion,
    knownSince: sinceOf(longest(report?.masters ?? []), facts),
    began: state === 'stalled' ? newestOf(timelines, report)?.firstSeenAt : undefined,
  }
}

/**
 * Returns the latest observed head, or undefined if the served head is higher. In that case the dashboard's
 * own source lags, not the chain.
 */
function newestOf(timelines: BlockTimelines, report: GatewayReport | undefined): BlockTimeline | undefined {
  const newest = timelines.newest()
  return newest !== undefined && newest.number >= (report?.head?.number ?? 0) ? newest : undefined
}

/**
 * Returns the execution client's head. Falls back to the masters' reports if neither the client nor the feed
 * is followed.
 */
function clientHead(
  { report, at }: MemberInputs,
  { timelines, statuses }: Pick<MemberDeps, 'timelines' | 'statuses'>,
): number | null {
  const newest = newestOf(timelines, report)
  if (newest !== undefined) return newest.number
  const reported = (report?.masters ?? []).flatMap(({ address, head }) => {
    const status = statuses.get(address, at)?.status
    return status?.kind === 'masterStatus' ? status.client.number : (head ?? [])
  })
  return reported.length === 0 ? null : Math.max(...reported)
}

function clientPhase(
  line: GatewayReport['masters'][number],
  statuses: MemberStatuses,
  at: number,
): ClientPhase {
  const status = statuses.get(line.address, at)?.status
  return status?.kind === 'masterStatus' ? status.client.state : line.client
}

function master(line: GatewayReport['masters'][number], facts: MemberInputs, deps: MemberDeps): MemberRow {
  const { at, feedHead, blockTimeMs } = facts
  const own = deps.statuses.get(line.address, at)
  const peer = facts.reachability.find('master', line.address, line.id)
  const phase = clientPhase(line, deps.statuses, at)
  const isUp = own !== undefined || peer?.state === 'up'
  const head = clientHead(facts, deps)
  const served = facts.report?.head?.number ?? 0
  // The report may be older than the link.
  const isJoining = own === undefined && line.clientSeconds === null && peer !== undefined && isStarting(peer)
  const behind =
    isJoining || head === null || feedHead === undefined
      ? null
      : Math.max(0, head - Math.max(feedHead, served))
  const conditions = conditionsOf(peer, own?.status.conditions ?? line.conditions)
  const state = ((): MemberState => {
    // A master that has joined is not fenced, although another feed may exclude the same id.
    if (
      (!isUp || isJoining) &&
      facts.reachability.peers.some(({ report }) => report?.fenced?.includes(line.id))
    )
      return 'fenced'
    if (!isUp) return unreachableState(facts, deps.statuses.lastMs(line.address), peer)
    if (isJoining) return 'catching up'
    const reportedState = phase === 'maintenance' ? 'maintaining' : 'at head'
    if (STALLING.master.some((code) => conditions.includes(code))) return 'stalled'
    if (reportedState !== 'at head' || feedHead === undefined) return reportedState
    if (isMasterStalled(facts, deps, own?.sinceMs ?? 0)) return 'stalled'
    return isFarBehind(behind, blockTimeMs) ? 'catching up' : reportedState
  })()
  return {
    id: line.id,
    address: line.address,
    role: 'master',
    state,
    head,
    behind,
    began: downSince(state, line, deps),
    knownSince: sinceOf(line.clientSeconds, facts),
    active: state !== 'down' && state !== 'fenced' && line.id === facts.leader,
    conditions,
    catchUpMs: own === undefined ? null : estimateCatchUpMs(behind, own.rate, blockTimeMs),
  }
}

/**
 * Returns true if a block has been waiting too long and no master has published anything since.
 *
 * @param backMs when this master last reconnected
 */
function isMasterStalled(
  { at, blockTimeMs }: MemberInputs,
  { timelines }: MemberDeps,
  backMs: number,
): boolean {
  const blocks = timelines.list().filter(({ replaced }) => !replaced)
  const next = blocks[blocks.findLastIndex(({ published, servedAt }) => (published ?? servedAt) !== null) + 1]
  const timeoutMs = Math.max(UNPUBLISHED_MS_MIN, UNPUBLISHED_BLOCKS * (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  const lastMs = Math.max(backMs, ...blocks.map(({ published }) => published?.at ?? 0))
  return next !== undefined && at - Math.max(next.firstSeenAt, lastMs) > timeoutMs
}

function replica(line: GatewayReport['replicas'][number], facts: MemberInputs, deps: MemberDeps): MemberRow {
  const { at, feedHead, blockTimeMs } = facts
  const own = deps.statuses.get(line.address, at)
  const status = own?.status.kind === 'status' ? own.status : undefined
  const head = status?.head.head.number ?? line.head ?? null
  const top = Math.max(feedHead ?? status?.announcedNumber ?? 0, facts.report?.head?.number ?? 0)
  const behind = status === undefined ? line.lag : Math.max(0, top - status.head.head.number)
  const peer = facts.reachability.find('replica', line.address, line.id)
  const phase = status?.phase ?? line.phase
  const conditions = conditionsOf(peer, status?.conditions ?? line.conditions)
  const state =
    status === undefined && peer?.state !== 'up'
      ? unreachableState(facts, deps.statuses.lastMs(line.address), peer)
      : phase === 'unreachable'
        ? 'unknown'
        : STALLING.replica.some((code) => conditions.includes(code))
          ? 'stalled'
          : replicaState(phase, behind, blockTimeMs)
  return {
    id: line.id,
    address: line.address,
    role: 'replica',
    state,
    head,
    behind,
    began: downSince(state, line, deps),
    knownSince: sinceOf(line.phaseSeconds, facts),
    // Measured from the gateway's last report, because an unresponsive gateway reports no routing.
    active:
      state !== 'down' &&
      facts.gatewayAt - (facts.routableAt.get(line.address) ?? -Infinity) < ROUTABLE_GRACE_MS,
    conditions,
    catchUpMs: own === undefined ? null : estimateCatchUpMs(behind, own.rate, blockTimeMs),
  }
}

function gateways(facts: MemberInputs): MemberRow[] {
  const peers = gatewaysIn(facts.reachability.peers)
  if (peers.length === 0)
    return [{ id: 'gateway', role: 'gateway', state: unreachableState(facts, undefined) }]
  return peers.map((peer, index): MemberRow => {
    const { id, address, gateway, state, downSince } = peer
    const active = facts.followed === undefined ? index === 0 : id === facts.followed
    const shown = { id, address, role: 'gateway', active } as const
    if (gateway === undefined)
      return {
        ...shown,
        state: stateWithoutStatus(peer),
        began: state === 'down' ? (downSince ?? undefined) : undefined,
      }
    const { service, head, conditions, upSeconds, isDraining } = gateway.status
    const isRefusing = service === 'refusing' || service === 'finalized blocks only'
    return {
      ...shown,
      state: head === null ? 'starting' : isRefusing ? 'refusing' : isDraining ? 'draining' : 'at head',
      head: head?.number ?? null,
      conditions: conditionsOf(peer, conditions),
      knownSince: isRefusing || isDraining ? null : gateway.at - 1_000 * upSeconds,
    }
  })
}

/** Callers use another port and often another network, so a gateway that is silent here may be serving them. */
function stateWithoutStatus({ report, state, unheard }: Peer): MemberState {
  if (report !== undefined) return 'starting'
  return state === 'up' || unheard === 'silent' ? 'unknown' : state
}

/**
 * Returns the state of an unreachable member: starting if it has never reported and the dashboard is new,
 * else down.
 *
 * @param lastMs when the member last reported
 */
function unreachableState(
  { at, startedAt }: MemberInputs,
  lastMs: number | undefined,
  peer?: Peer,
): MemberState {
  if (peer?.state === 'missing') return 'missing'
  return lastMs === undefined && at - startedAt < START_MS ? 'starting' : 'down'
}

/**
 * Returns the longest time for which any master reports that its execution client has been in its current
 * state.
 */
function longest(masters: GatewayReport['masters']): number | null {
  const seconds = masters.flatMap(({ clientSeconds }) => clientSeconds ?? [])
  return seconds.length === 0 ? null : Math.max(...seconds)
}

function sinceOf(seconds: number | null, { gatewayAt }: MemberInputs): number | null {
  return seconds === null ? null : gatewayAt - seconds * 1_000
}

/** Dates an outage from the member's last message, not from when the outage was detected. */
function downSince(
  state: MemberState,
  { address }: { readonly address: string },
  { statuses }: MemberDeps,
): number | undefined {
  return state === 'down' ? statuses.lastMs(address) : undefined
}
