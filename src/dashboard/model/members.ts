/**
 * Each member as the page shows it. What a member says itself comes first. If the dashboard has no link to
 * it, the gateway's word counts.
 */
import type { BlockJourney, Cost, Member, MemberState } from '#dashboard/contract.ts'
import { type GatewayPage, isStalled } from '#dashboard/gateway-page.ts'
import { type ClientPhase, clientState, isFarBehind, masterState, replicaState } from '#dashboard/states.ts'
import type { Diary, Seen } from './diary.ts'
import type { HeardMembers } from './heard-members.ts'
import type { Journeys } from './journeys.ts'
import { levelInMs } from './pace.ts'

/** Until then a member that was never heard may still be starting. */
const START_MS = 5_000
/** After each block the slowest replica is not asked for a few milliseconds. That is not worth showing. */
const ASKED_MS = 1_500
/** A chain counts as stalled after this many block times, but not before the minimum time. */
const STILL_BLOCKS = 5
const STILL_MS_MIN = 2_000
/**
 * A master counts as stuck when a block has waited this many block times, but not before the minimum time.
 */
const UNTAKEN_BLOCKS = 3
const UNTAKEN_MS_MIN = 3_000
/** Until two blocks have been seen: the slowest chain that is common. */
const BLOCK_TIME_MS_DEFAULT = 12_000

export interface MemberFacts {
  readonly at: number
  readonly startedAt: number
  /** The newest page, also of a gateway that is gone; undefined before the first. */
  readonly page: GatewayPage | undefined
  readonly gatewayAt: number
  readonly isGatewayThere: boolean
  /** When the gateway last asked each replica, by address. */
  readonly askedAt: ReadonlyMap<string, number>
  /** Undefined if the dashboard has no connection of its own to a client. */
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
  // The dashboard follows one client, and a master may have another.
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
    return isStill
      ? { ...shown, state: 'standing still', began: newest.bornAt }
      : { ...shown, state: 'at head' }
  }
  return { ...shown, state }
}

/** Undefined if users see a later block: the dashboard's own source lags then, and not the chain. */
function newestOf(journeys: Journeys, page: GatewayPage | undefined): BlockJourney | undefined {
  const newest = journeys.newest()
  return newest !== undefined && newest.number >= (page?.head?.number ?? 0) ? newest : undefined
}

/** If neither client nor feed is followed, the masters know it. */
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
    if (conditions.includes('master/block-refused')) return 'standing still'
    if (said !== 'at head' || feedHead === undefined) return said
    if (takesNoBlock(facts, parts, own?.sinceMs ?? 0)) return 'standing still'
    return isFarBehind(behind, blockTimeMs) ? 'catching up' : said
  })()
  return {
    ...{ id: line.id, address: line.address, role: 'master', state, head, behind },
    ...{ began: beganGone(state, line, parts), knownSince: sinceOf(line.clientSeconds, facts) },
    active: state !== 'gone' && line.id === facts.leader,
    conditions,
    levelInMs: own === undefined ? null : levelInMs(behind, own.pace, blockTimeMs),
  }
}

/** The client has had a block for long, and no master has published anything since. @param backMs when this master was back */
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
    // A silent gateway does not report which replicas it asks.
    active: state !== 'gone' && facts.gatewayAt - (facts.askedAt.get(line.address) ?? 0) < ASKED_MS,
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
  const state = facts.page === undefined ? absent(facts, undefined) : 'gone'
  return { ...shown, state, began: facts.page === undefined ? undefined : facts.gatewayAt }
}

/** @param lastMs when the member was last heard. A member that was heard before is gone, not starting. */
function absent({ at, startedAt }: MemberFacts, lastMs: number | undefined): MemberState {
  return lastMs === undefined && at - startedAt < START_MS ? 'starting' : 'gone'
}

/** The client's time in good health is the longest that any master reports. */
function longest(masters: GatewayPage['masters']): number | null {
  const seconds = masters.flatMap(({ clientSeconds }) => clientSeconds ?? [])
  return seconds.length === 0 ? null : Math.max(...seconds)
}

function sinceOf(seconds: number | null, { gatewayAt }: MemberFacts): number | null {
  return seconds === null ? null : gatewayAt - seconds * 1_000
}

/** A member counts as gone from its last message, not from the time when that was noticed. */
function beganGone(
  state: MemberState,
  { address }: { readonly address: string },
  { heard }: MemberParts,
): number | undefined {
  return state === 'gone' ? heard.lastMs(address) : undefined
}
