/**
 * Derives the displayed state of each member. A member's own status takes precedence; the gateway's report is
 * the fallback if the dashboard has no link to that member.
 */
import type { BlockJourney, Cost, Member, MemberState } from '#dashboard/contract.ts'
import { type GatewayPage, isStalled } from '#dashboard/gateway-page.ts'
import { type ClientPhase, clientState, isFarBehind, masterState, replicaState } from '#dashboard/states.ts'
import type { Diary, Seen } from './diary.ts'
import type { HeardMembers } from './heard-members.ts'
import type { Journeys } from './journeys.ts'
import { levelInMs } from './pace.ts'

/**
 * For this long after the dashboard starts, a member that has never reported counts as starting, not down.
 */
const START_MS = 5_000
/**
 * The slowest replica is unroutable for a few milliseconds after each block. Gaps shorter than this are not
 * shown.
 */
const ASKED_MS = 1_500
/** The chain counts as stalled after this many block times, but not before `STALL_MS_MIN`. */
const STILL_BLOCKS = 5
const STILL_MS_MIN = 2_000
/**
 * A master counts as stalled once a block has been unpublished for this many block times, but not before
 * `UNPUBLISHED_MS_MIN`.
 */
const UNTAKEN_BLOCKS = 3
const UNTAKEN_MS_MIN = 3_000
/** Assumed until two blocks have been seen: the longest block time among common chains. */
const BLOCK_TIME_MS_DEFAULT = 12_000

export interface MemberFacts {
  readonly at: number
  readonly startedAt: number
  /** The gateway's latest report, kept while the gateway is down. Undefined before the first one. */
  readonly page: GatewayPage | undefined
  readonly gatewayAt: number
  readonly isGatewayThere: boolean
  /** When the gateway last reported each replica as routable, by address. */
  readonly askedAt: ReadonlyMap<string, number>
  /** Undefined if the dashboard has no connection of its own to an execution client. */
  readonly isClientThere: boolean | undefined
  readonly clientVersion: string | null
  readonly leader: string | undefined
  /** Block number of the newest frame; undefined while the feed is not followed. */
  readonly feedHead: number | undefined
  readonly blockTimeMs: number | null
}

export interface MemberParts {
  readonly heard: HeardMembers
  readonly journeys: Journeys
  readonly diary: Diary
  readonly costOf: (id: string) => Cost | null
}

type Shown = Seen &
  Partial<Pick<Member, 'active' | 'head' | 'behind' | 'levelInMs' | 'version' | 'conditions'>>

/**
 * Returns the status of the execution client, masters, replicas and gateway, and records their states in the
 * event log.
 */
export function describeMembers(facts: MemberFacts, parts: MemberParts): readonly Member[] {
  const { page } = facts
  const shown: readonly Shown[] = [
    client(facts, parts),
    ...(page?.masters ?? []).map((line) => master(line, facts, parts)),
    ...(page?.replicas ?? []).map((line) => replica(line, facts, parts)),
    gateway(facts),
  ]
  return shown.map((one) => {
    const { began: _, knownSince: __, ...member } = one
    const rest = {
      active: member.state === 'at head',
      address: null,
      head: null,
      behind: null,
      levelInMs: null,
      version: null,
      conditions: [],
    }
    return { ...rest, ...member, ...parts.diary.see(one, facts.at), cost: parts.costOf(one.id) }
  })
}

function client(facts: MemberFacts, { journeys, heard }: MemberParts): Shown {
  const { at, page } = facts
  const phases = (page?.masters ?? []).map((line) => clientPhase(line, heard, at))
  // The dashboard follows one execution client, but a master may be connected to another.
  const state =
    facts.isClientThere === false && !phases.includes('there')
      ? absent(facts, undefined)
      : clientState(phases, page !== undefined && isStalled(page))
  const newest = newestOf(journeys, page)
  const shown = {
    ...({ id: 'client', role: 'client', head: clientHead(facts, { journeys, heard }) } as const),
    knownSince: sinceOf(longest(page?.masters ?? []), facts),
    version: facts.clientVersion,
  } as const
  if (facts.isClientThere === true && newest !== undefined && state === 'at head') {
    const blockTimeMs = Math.max(facts.blockTimeMs ?? BLOCK_TIME_MS_DEFAULT, journeys.stampedGapMs() ?? 0)
    const isStill = at - newest.bornAt > Math.max(STILL_MS_MIN, STILL_BLOCKS * blockTimeMs)
    return isStill ? { ...shown, state: 'stalled', began: newest.bornAt } : { ...shown, state: 'at head' }
  }
  return { ...shown, state }
}

/**
 * Returns the latest observed head, or undefined if the served head is higher. In that case the dashboard's
 * own source lags, not the chain.
 */
function newestOf(journeys: Journeys, page: GatewayPage | undefined): BlockJourney | undefined {
  const newest = journeys.newest()
  return newest !== undefined && newest.number >= (page?.head?.number ?? 0) ? newest : undefined
}

/**
 * Returns the execution client's head. Falls back to the masters' reports if neither the client nor the feed
 * is followed.
 */
function clientHead(
  { page, at }: MemberFacts,
  { journeys, heard }: Pick<MemberParts, 'journeys' | 'heard'>,
): number | null {
  const newest = newestOf(journeys, page)
  if (newest !== undefined) return newest.number
  const told = (page?.masters ?? []).flatMap(({ address, head }) => {
    const status = heard.get(address, at)?.status
    return status?.kind === 'masterStatus' ? status.client.number : (head ?? [])
  })
  return told.length === 0 ? null : Math.max(...told)
}

function clientPhase(line: GatewayPage['masters'][number], heard: HeardMembers, at: number): ClientPhase {
  const status = heard.get(line.address, at)?.status
  return status?.kind === 'masterStatus' ? status.client.state : line.client
}

function master(line: GatewayPage['masters'][number], facts: MemberFacts, parts: MemberParts): Shown {
  const { at, feedHead, blockTimeMs } = facts
  const own = parts.heard.get(line.address, at)
  const phase = clientPhase(line, parts.heard, at)
  const isThere = own !== undefined || (facts.isGatewayThere && line.client !== 'unlinked')
  const head = clientHead(facts, parts)
  const served = facts.page?.head?.number ?? 0
  const behind =
    head === null || feedHead === undefined ? null : Math.max(0, head - Math.max(feedHead, served))
  const conditions = own?.status.conditions ?? line.conditions ?? []
  const state = ((): MemberState => {
    if (!isThere) return absent(facts, parts.heard.lastMs(line.address))
    const said = masterState(phase)
    if (conditions.includes('master/block-rejected')) return 'stalled'
    if (said !== 'at head' || feedHead === undefined) return said
    if (takesNoBlock(facts, parts, own?.sinceMs ?? 0)) return 'stalled'
    return isFarBehind(behind, blockTimeMs) ? 'catching up' : said
  })()
  return {
    ...{ id: line.id, address: line.address, role: 'master', state, head, behind },
    ...{ began: beganGone(state, line, parts), knownSince: sinceOf(line.clientSeconds, facts) },
    active: state !== 'down' && line.id === facts.leader,
    conditions,
    levelInMs: own === undefined ? null : levelInMs(behind, own.pace, blockTimeMs),
  }
}

/**
 * Returns true if a block has been waiting too long and no master has published anything since.
 *
 * @param backMs when this master last reconnected
 */
function takesNoBlock({ at, blockTimeMs }: MemberFacts, { journeys }: MemberParts, backMs: number): boolean {
  const blocks = journeys.list().filter(({ replaced }) => !replaced)
  const next = blocks[blocks.findLastIndex(({ published, servedAt }) => (published ?? servedAt) !== null) + 1]
  const patienceMs = Math.max(UNTAKEN_MS_MIN, UNTAKEN_BLOCKS * (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  const lastMs = Math.max(backMs, ...blocks.map(({ published }) => published?.at ?? 0))
  return next !== undefined && at - Math.max(next.bornAt, lastMs) > patienceMs
}

function replica(line: GatewayPage['replicas'][number], facts: MemberFacts, parts: MemberParts): Shown {
  const { at, feedHead, blockTimeMs } = facts
  const own = parts.heard.get(line.address, at)
  const status = own?.status.kind === 'status' ? own.status : undefined
  const head = status?.head.head.number ?? line.head ?? null
  const top = Math.max(feedHead ?? status?.announcedNumber ?? 0, facts.page?.head?.number ?? 0)
  const behind = status === undefined ? line.lag : Math.max(0, top - status.head.head.number)
  const phase = status?.phase ?? (facts.isGatewayThere ? line.phase : 'away')
  const state =
    phase === 'away'
      ? absent(facts, parts.heard.lastMs(line.address))
      : replicaState(phase, behind, blockTimeMs)
  return {
    ...{ id: line.id, address: line.address, role: 'replica', state, head, behind },
    ...{ began: beganGone(state, line, parts), knownSince: sinceOf(line.phaseSeconds, facts) },
    // Measured from the gateway's last report, because an unresponsive gateway reports no routing.
    active: state !== 'down' && facts.gatewayAt - (facts.askedAt.get(line.address) ?? 0) < ASKED_MS,
    conditions: status?.conditions ?? line.conditions,
    levelInMs: own === undefined ? null : levelInMs(behind, own.pace, blockTimeMs),
  }
}

function gateway(facts: MemberFacts): Shown {
  const head = facts.page?.head?.number ?? null
  const shown = { id: 'gateway', role: 'gateway', head } as const
  if (facts.isGatewayThere && facts.page !== undefined)
    return {
      ...{ ...shown, state: 'at head', conditions: facts.page.conditions },
      knownSince: sinceOf(facts.page.upSeconds, facts),
    }
  const state = facts.page === undefined ? absent(facts, undefined) : 'down'
  return { ...shown, state, began: facts.page === undefined ? undefined : facts.gatewayAt }
}

/**
 * Returns the state of an unreachable member: starting if it has never reported and the dashboard is new,
 * else down.
 *
 * @param lastMs when the member last reported
 */
function absent({ at, startedAt }: MemberFacts, lastMs: number | undefined): MemberState {
  return lastMs === undefined && at - startedAt < START_MS ? 'starting' : 'down'
}

/**
 * Returns the longest time for which any master reports that its execution client has been in its current
 * state.
 */
function longest(masters: GatewayPage['masters']): number | null {
  const seconds = masters.flatMap(({ clientSeconds }) => clientSeconds ?? [])
  return seconds.length === 0 ? null : Math.max(...seconds)
}

function sinceOf(seconds: number | null, { gatewayAt }: MemberFacts): number | null {
  return seconds === null ? null : gatewayAt - seconds * 1_000
}

/** Dates an outage from the member's last message, not from when the outage was detected. */
function beganGone(
  state: MemberState,
  { address }: { readonly address: string },
  { heard }: MemberParts,
): number | undefined {
  return state === 'down' ? heard.lastMs(address) : undefined
}
