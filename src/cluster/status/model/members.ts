/**
 * Derives the state that the dashboard and `drover status` show for each member, from one *collection*: a
 * round in which every member is asked for a report on itself.
 */
import type { BlockTimeline, Member, MemberState } from '#cluster/status/contract.ts'
import {
  type GatewayReport,
  isStalled,
  type MasterReport,
  type ReplicaReport,
} from '#cluster/status/gateway-report.ts'
import { clientState, isFarBehind, replicaState } from '#cluster/status/states.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { MemberObservation } from './event-log.ts'
import { conditionsOf, gatewaysIn, mergeMembers } from './gateways.ts'
import { isStarting, type Peer, type Reachability } from './reachability.ts'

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
    'master/pipeline-failed',
    'fork/stopped',
    'store/disk-low',
  ],
  replica: ['replica/bad-frame', 'replica/wrong-state', 'store/disk-low'],
}

export interface MemberInputs {
  readonly at: number
  readonly reachability: Reachability
  /** The gateways' merged report. Undefined if none has responded. */
  readonly report: GatewayReport | undefined
  readonly blocks: readonly BlockTimeline[]
  readonly blockTimeMs: number | null
}

/**
 * A member's status as of one collection, before its outages and rates from earlier collections are added.
 */
export type MemberRow = MemberObservation &
  Partial<
    Pick<Member, 'active' | 'head' | 'behind' | 'version' | 'conditions' | 'notReadyReason' | 'isOnDemand'>
  >

/** Describes the node, the masters, the replicas and the gateways. */
export function describeMembers(facts: MemberInputs): readonly MemberRow[] {
  const { report, reachability } = facts
  const { masters, replicas } = report ?? mergeMembers([], reachability)
  return [
    describeNode(masters, facts),
    ...masters.map((entry) => describeMaster(entry, facts)),
    ...replicas.map((entry) => describeReplica(entry, facts)),
    // Mark the first gateway by name as active, which makes it represent all gateways in the dashboard's timeline.
    ...gatewaysIn(reachability.peers).map((peer, index) => ({
      ...describeGateway(peer, facts),
      active: index === 0,
    })),
  ]
}

/**
 * Describes the nodes of all masters as a single member. If the chain has stalled, the stall is dated from
 * when its last block was first seen.
 */
function describeNode(masters: readonly MasterReport[], { at, report, blocks }: MemberInputs): MemberRow {
  const state = clientState(masters, report !== undefined && isStalled(report))
  return {
    id: 'client',
    role: 'client',
    state,
    head: highest(masters.map(({ head }) => head)),
    version: masters.find(({ profile }) => profile?.version)?.profile?.version ?? null,
    knownSince: sinceOf(highest(masters.map(({ clientSeconds }) => clientSeconds)), at),
    began: state === 'stalled' ? blocks.at(-1)?.firstSeenAt : undefined,
  }
}

function describeMaster(entry: MasterReport, facts: MemberInputs): MemberRow {
  const { id, address, head = null, conditions = [] } = entry
  const { peers, find } = facts.reachability
  const peer = find('master', address, id)
  const isUp = peer?.state === 'up'

  // A master is joining while it still reads the feed, and has never connected to a gateway (`clientSeconds`
  // is null).
  const isJoining = isUp && entry.clientSeconds === null && isStarting(peer)

  // A master's lag is the number of blocks that its node has beyond the feed's head.
  const feedHead = highest(peers.map(({ report }) => report?.feedHead))
  const behind = isJoining || head === null || feedHead === null ? null : Math.max(0, head - feedHead)

  const currentState = (): MemberState => {
    if (!isUp) return absenceOf(peer)
    if (isJoining) return 'catching up'
    if (STALLING.master.some((code) => conditions.includes(code))) return 'stalled'
    if (entry.client === 'maintenance') return 'maintaining'
    if (behind && isOverdue(peer, feedHead ?? 0, facts)) return 'stalled'
    return isFarBehind(behind, facts.blockTimeMs) ? 'catching up' : 'at head'
  }

  const state = currentState()
  const active = isUp && id === facts.report?.leader
  const knownSince = sinceOf(entry.clientSeconds, facts.at)
  return {
    ...healthOf(peer),
    id,
    address,
    role: 'master',
    state,
    head,
    behind,
    active,
    conditions,
    knownSince,
  }
}

/**
 * Returns true if a master is overdue with publishing a block above `feedHead`. The timeout is
 * `UNPUBLISHED_BLOCKS` block times, and at least `UNPUBLISHED_MS_MIN`. It starts when the master first sees
 * such a block, and starts again whenever any master publishes.
 */
function isOverdue({ report }: Peer, feedHead: number, { at, blocks, blockTimeMs }: MemberInputs): boolean {
  const next = report?.blocks?.find(({ number }) => number > feedHead)
  const waitedMs = next === undefined ? 0 : (report?.wallMs ?? 0) - next.seenAt
  const idleMs = at - (highest(blocks.map(({ published }) => published?.at)) ?? 0)
  const timeoutMs = Math.max(UNPUBLISHED_MS_MIN, UNPUBLISHED_BLOCKS * (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  return Math.min(waitedMs, idleMs) > timeoutMs
}

function describeReplica(entry: ReplicaReport, { at, reachability, blockTimeMs }: MemberInputs): MemberRow {
  const { id, address, phase, head = null, lag: behind, conditions, routable: active } = entry
  const peer = reachability.find('replica', address, id)

  const currentState = (): MemberState => {
    if (phase === 'unreachable') return absenceOf(peer)
    if (STALLING.replica.some((code) => conditions.includes(code))) return 'stalled'
    return replicaState(phase, behind, blockTimeMs)
  }

  const state = currentState()
  const knownSince = sinceOf(entry.phaseSeconds, at)
  return {
    ...healthOf(peer),
    id,
    address,
    role: 'replica',
    ...(entry.isOnDemand && { isOnDemand: true }),
    state,
    head,
    behind,
    active,
    conditions,
    knownSince,
  }
}

function describeGateway(peer: Peer, { at }: MemberInputs): MemberRow {
  const { id, address, report, reportFailure } = peer
  const shown = { ...healthOf(peer), id, address, role: 'gateway' } as const

  // Do not count a gateway as down only because its internal port does not respond. It may still serve callers, who use
  // another port and often another network.
  if (reportFailure === 'silent') return { ...shown, state: 'unknown' }
  if (peer.gateway === undefined) return { ...shown, state: report ? 'starting' : absenceOf(peer) }

  const { service, head, conditions, upSeconds, isDraining } = peer.gateway
  const isRefusing = service === 'refusing' || service === 'finalized blocks only'
  const currentState = (): MemberState => {
    if (head === null) return 'starting'
    if (isRefusing) return 'refusing'
    return isDraining ? 'draining' : 'at head'
  }

  return {
    ...shown,
    state: currentState(),
    head: head?.number ?? null,
    conditions: conditionsOf(peer, conditions),
    knownSince: isRefusing || isDraining ? null : sinceOf(upSeconds, at),
  }
}

/**
 * Returns why a member is not known to be ready and, if it is down, since when. An outage is dated from the member's
 * last message, not from its detection.
 */
function healthOf(peer: Peer | undefined): Pick<MemberRow, 'notReadyReason' | 'began'> {
  return {
    notReadyReason: peer?.reportFailure
      ? 'its report did not arrive, so its state is unknown'
      : (peer?.gateway ?? peer?.report)?.notReadyReason,
    began: (peer?.state === 'down' && peer.downSince) || undefined,
  }
}

/** Returns the state of a member of which there is no status. */
function absenceOf(peer: Peer | undefined): MemberState {
  return peer === undefined || peer.state === 'up' ? 'unknown' : peer.state
}

/** Returns the time `seconds` before `at`, or null if the duration is unknown. */
function sinceOf(seconds: number | null, at: number): number | null {
  return seconds === null ? null : at - seconds * 1_000
}

/** Returns the highest of the values that are known, or null if none is. */
export function highest(values: readonly (number | null | undefined)[]): number | null {
  const known = values.flatMap((value) => value ?? [])
  return known.length === 0 ? null : Math.max(...known)
}
