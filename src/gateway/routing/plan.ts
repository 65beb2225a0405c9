/**
 * The planner: decides the next step of a request from its attempts so far and the state of its sources. It is a pure
 * function, and route-loop.ts carries out its steps. docs/internals/routing.md says which sources a call has.
 *
 * The first rule that matches decides:
 *
 * 1. An answer reveals no unserved block: respond with it.
 * 2. The deadline has passed, or a call with side effects may have run without an answer: time out. If only
 *    optional sources were unheard at the deadline, rule 10 applies instead.
 * 3. An answer reveals an unserved block: wait for that block.
 * 4. The request has no head: wait while one can be expected.
 * 5. The request seems to bring down replicas: fail.
 * 6. A candidate is due: send the request there.
 * 7. A source has left the request's head, and another head is served: rebind.
 * 8. A response or a candidate is worth waiting for: wait.
 * 9. A candidate remains unheard: fail as unavailable.
 * 10. Nobody has the data: report it as missing.
 *
 * A node's verdict counts only if it could have known. One that lacks the served head remains unheard, and one that
 * lacks the data does not speak for a node that keeps more. Once a verdict counts, worse nodes have half a second.
 */
import { BUSY_BACKOFF } from '#cluster/link/limits.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'

/** In the order of preference. */
const TIERS = ['replica', 'node', 'upstream'] as const
export type Tier = (typeof TIERS)[number]

/** A server that may have what a request reads. */
export interface Source {
  readonly id: unknown
  readonly tier: Tier
  readonly state: keyof typeof PATIENCE_MS
  /** Since when it has been up, or has not been. Statuses set this, and requests never do. */
  readonly sinceMs: number
  /** Set if the request has a valid response without this source. */
  readonly isOptional?: boolean | undefined
  /** Set while a better source of its tier is about to be ready. */
  readonly notBeforeMs?: number | undefined
  /** How long it may take before another source of its tier gets the request too. Default: while it is not silent. */
  readonly hedgeAfterMs?: number | undefined
  /** Set if only replicas may get the request while this source has it, even if it falls silent. */
  readonly isExclusive?: boolean | undefined
  /**
   * Set if it keeps older data than the nodes that have reported, whose reports then count only once it has been asked.
   * That data surely includes the blocks of a range, but only `perhaps` a hash.
   */
  readonly hasMore?: 'surely' | 'perhaps' | undefined
}

export interface Outcome {
  readonly kind:
    | 'inFlight'
    /** A result, or an error that is about the call. */
    | 'answer'
    /** A node's answer that a replica or another pool may improve on, such as null for a transaction. */
    | 'tentative'
    /** The source says that it lacks the data or the method. */
    | 'lacks'
    /** A node's report that counts only if all nodes agree, such as logs that may leave out pruned ones. */
    | 'partial'
    /** The source is not on the chain of the request's head. */
    | 'left'
    /** A node could not have known, because it lacks the served head. It is asked again once it has that. */
    | 'uninformed'
    /** It had no effect, and the source may take it later. */
    | 'deferred'
    /** It had no effect, and the source is not asked again. */
    | 'refused'
    /** There is no response, and the call may have run. */
    | 'lost'
  /** The number of the source's own head, if an answer depends on it. */
  readonly reveals?: number | undefined
  /** The `headId` of the head that the source has left. */
  readonly left?: number | undefined
}

export interface Attempt {
  readonly source: Source
  readonly sentMs: number
  readonly endedMs: number
  readonly outcome: Outcome
}

export interface Request<A extends Attempt = Attempt> {
  readonly startMs: number
  readonly untilMs: number
  /** False if the call may have side effects. */
  readonly isRepeatable: boolean
  /** Set if every node's pool is searched: how long the others have after the first tentative answer. */
  readonly searchMs?: number | undefined
  /** When the request stops waiting for each reason, because too many others do, or to leave time for a last attempt. */
  readonly waitsUntilMs: Readonly<Partial<Record<WaitReason, number>>>
  readonly attempts: readonly A[]
}

export interface View<S extends Source = Source> {
  readonly nowMs: number
  readonly served: { readonly position: number; readonly head: { readonly number: number } } | undefined
  /** Best first. */
  readonly sources: readonly S[]
  /** What is missing, and since when, if the request cannot be bound to a head. */
  readonly awaited?: { readonly what: keyof typeof HEAD_PATIENCE_MS; readonly sinceMs: number }
  /** A replica's id for each time that it fell silent with this request, unless the network was the cause. */
  readonly stalled?: readonly unknown[]
}

/** `turn` is for a response, a backoff or a busy source, and `recovery` for a source that is away. */
export type WaitReason = 'turn' | 'recovery' | 'head'

export type Step<S extends Source = Source, A extends Attempt = Attempt> =
  /** Any one of these sources will do. They are of one tier, best first. */
  | { readonly kind: 'send'; readonly to: readonly S[] }
  /** A wait also ends when an attempt does, or when the view changes. */
  | { readonly kind: 'wait'; readonly untilMs: number; readonly reasons: readonly WaitReason[] }
  | { readonly kind: 'respond'; readonly attempt: A }
  /** Without a source, it is the head that is unavailable, or rule 5 has matched. */
  | { readonly kind: 'unavailable'; readonly source?: S }
  | { readonly kind: 'rebind' }
  | { readonly kind: 'missing' }
  | { readonly kind: 'timeout' }

/** 5 s. */
const OUTAGE_MS = gatewayLimits.outageWaitMaxMs.value
/** 400 ms: how long a source that is away keeps a request from the later tiers. */
const FAILOVER_MS = gatewayLimits.standInDelayMs.value
/** 500 ms: the shortest wait for a head, and the longest for a node that is worse than one that has reported. */
const HEAD_WAIT_MS = gatewayLimits.headWaitMaxMs.value

/** How long a source in each state is worth waiting for, from `sinceMs`. Only the first two get requests. */
const PATIENCE_MS = {
  ready: Infinity,
  /** A node that lacks the served head, but may have the blocks that the request reads. */
  lagging: OUTAGE_MS,
  /** Replicas that fell silent under load, or a complete one that is briefly away while another lacks the state. */
  busy: Infinity,
  /** Connected, but its status or its node is overdue. */
  silent: Infinity,
  /** It lacks the served head, which the request needs. */
  behind: OUTAGE_MS,
  down: OUTAGE_MS,
}

const HEAD_PATIENCE_MS = {
  firstHead: OUTAGE_MS,
  /** 10 s. */
  lease: gatewayLimits.leaseWaitMaxMs.value,
  /** A member has the block, or the gateway group is switching to a new head. */
  knownBlock: Infinity,
  unknownBlock: 0,
}

/** The delay before a source gets a request again. It doubles each time. */
const BACKOFF = {
  replica: { deferred: BUSY_BACKOFF, left: { minMs: 500, maxMs: 500 } },
  // A node may return to the served chain, but these retries compete with its master's calls for the new branch.
  node: { deferred: { minMs: 100, maxMs: 250 }, left: { minMs: 1_000, maxMs: 8_000 } },
  upstream: { deferred: { minMs: 250, maxMs: 250 }, left: { minMs: 250, maxMs: 250 } },
}
const UPSTREAM_ATTEMPTS_MAX = 3
/** A call may be what brings its source down, so each source loses it at most twice. */
const LOSSES_MAX = { each: 2, all: 16 }
/** How soon after a lost call a status shows whether its source went down. */
const STATUS_DELAY_MS = 200
/** After this many stalls, a request is kept from all other replicas. It fails after twice as many. */
const STALLS_MAX = 2

/** Returns the next step of a request. The numbers are those of the rules above. */
export function plan<S extends Source, A extends Attempt>(request: Request<A>, view: View<S>): Step<S, A> {
  const { nowMs, served, awaited } = view
  const [answer] = attemptsWith(request, 'answer')
  // 1
  if (answer !== undefined && (answer.outcome.reveals ?? -1) <= (served?.head.number ?? -1))
    return { kind: 'respond', attempt: answer }
  // 2
  if (!request.isRepeatable && attemptsWith(request, 'lost', 'left').length > 0) return { kind: 'timeout' }
  if (nowMs >= request.untilMs) return { kind: isMissing(request, view) ? 'missing' : 'timeout' }
  // 3
  if (answer !== undefined) return waitFor([['head', Infinity]], request, view) ?? { kind: 'unavailable' }
  // 4
  if (awaited !== undefined && attemptsWith(request, 'inFlight').length === 0) {
    const untilMs = Math.max(request.startMs + HEAD_WAIT_MS, awaited.sinceMs + HEAD_PATIENCE_MS[awaited.what])
    return waitFor([['head', untilMs]], request, view) ?? { kind: 'unavailable' }
  }
  // 5
  return isPoison(request, view) ? { kind: 'unavailable' } : planAmongCandidates(request, view)
}

function planAmongCandidates<S extends Source>(request: Request, view: View<S>): Step<S, never> {
  const candidates = candidatesOf(request, view)
  const dueMs = (candidate: Candidate): number => dueMsOf(candidate, candidates, request)
  // 6
  const due = candidates.filter((one) => dueMs(one) <= view.nowMs).map(({ source }) => source)
  const tier = TIERS.find((name) => due.some((source) => source.tier === name))
  if (tier !== undefined) return { kind: 'send', to: due.filter((source) => source.tier === tier) }
  // 7
  const isWorking = ({ last, source }: Candidate) =>
    last?.outcome.kind === 'inFlight' && source.state !== 'silent'
  const isOutdated = ({ last }: Candidate) =>
    last?.outcome.kind === 'left' && last.outcome.left !== headId(view.served)
  if (candidates.some(isOutdated) && !candidates.some(isWorking)) return { kind: 'rebind' }
  // 8
  const waits = candidates.map((one) => waitOf(one, dueMs(one)))
  const wait = waitFor(waits, request, view)
  if (wait !== undefined) return wait
  // 9 and 10
  const unheard = candidates.find(({ isNeeded }) => isNeeded)
  return unheard === undefined ? { kind: 'missing' } : { kind: 'unavailable', source: unheard.source }
}

/** Returns true if a request has stalled or has been lost by so many sources that it is probably the cause. */
export function isPoison(
  request: Pick<Request, 'attempts'>,
  { stalled = [] }: Pick<View, 'stalled'>,
): boolean {
  return stalled.length >= 2 * STALLS_MAX || attemptsWith(request, 'lost').length >= LOSSES_MAX.all
}

/** Returns true if only optional sources are still unheard. */
function isMissing(request: Request, view: View): boolean {
  const isOpen = view.awaited !== undefined || attemptsWith(request, 'answer').length > 0
  return !isOpen && !candidatesOf(request, view).some(({ isNeeded }) => isNeeded)
}

/** A source that has not reported on the data yet. */
interface Candidate<S extends Source = Source> {
  readonly source: S
  readonly last: Attempt | undefined
  /** False if the data can be reported as missing without it. */
  readonly isNeeded: boolean
  /** When it may get the request if it is up, or Infinity if it may not. */
  readonly retryMs: number
  /** Until when it is worth waiting for. */
  readonly expectedUntilMs: number
}

function candidatesOf<S extends Source>(request: Request, view: View<S>): Candidate<S>[] {
  const reports = attemptsWith(request, 'tentative', 'lacks', 'partial')
  const verdict = reports.find(({ source }) => source.tier === 'node')
  // A source that has left the view, as in a drain, still finishes its requests.
  const leaving = attemptsWith(request, 'inFlight').flatMap(({ source }) =>
    view.sources.some(({ id }) => id === source.id) ? [] : (source as S),
  )
  return [...view.sources, ...leaving].flatMap((source): Candidate<S> | [] => {
    if (reports.some((report) => report.source.id === source.id)) return []
    const candidate = assess(isSpared(source, view) ? { ...source, state: 'busy' } : source, request)
    if (source.tier === 'replica' || verdict === undefined) return candidate
    const worth = worthOf(candidate, verdict, { request, view })
    if (typeof worth !== 'number') return { ...candidate, ...worth }
    return view.nowMs < worth ? { ...candidate, isNeeded: false, expectedUntilMs: worth } : []
  })
}

/**
 * Weighs a node or an upstream against the first report of a node.
 *
 * @returns until when it is waited for if the report can do without it, or else what changes about it
 */
function worthOf(
  { source, last }: Candidate,
  verdict: Attempt,
  { request, view }: { readonly request: Request; readonly view: View },
): number | Partial<Omit<Candidate, 'source'>> {
  const { state, sinceMs } = source
  const kind = last?.outcome.kind
  const isOpen = kind === undefined ? isUp(source) : kind === 'inFlight'
  const lacksHead = ['lagging', 'behind'].includes(state)
  if (source.hasMore && state === 'silent') return { expectedUntilMs: sinceMs + OUTAGE_MS }
  if (source.hasMore)
    return source.hasMore === 'perhaps' && lacksHead && !isOpen ? sinceMs + HEAD_WAIT_MS : {}
  const [tentative] = attemptsWith(request, 'tentative')
  if (tentative)
    return source.tier === 'node' && isOpen ? tentative.endedMs + (request.searchMs ?? 0) : -Infinity
  if (kind === 'lost' || state === 'ready' || (kind === 'inFlight' && blocksOthers(source, request, view)))
    return {}
  if (isOpen) return Math.max(sinceMs, verdict.endedMs) + HEAD_WAIT_MS
  if (lacksHead) return sinceMs + HEAD_WAIT_MS
  // A node's error is what the caller would get without Drover, so it waits for no node that is away. A partial one
  // does not either, but it may be wrong, so the request fails instead.
  const isPartial = attemptsWith(request, 'partial').length > 0
  return isPartial ? { last: undefined, retryMs: Infinity, expectedUntilMs: -Infinity } : -Infinity
}

/** Returns true if the call must not go on to another source while this one has it. */
function blocksOthers({ isExclusive }: Source, { isRepeatable }: Request, { sources }: View): boolean {
  return !isRepeatable || (isExclusive === true && sources.some(({ tier }) => tier === 'upstream'))
}

function isSpared({ id, tier, state }: Source, { stalled = [] }: View): boolean {
  return tier === 'replica' && state === 'ready' && stalled.length >= STALLS_MAX && !stalled.includes(id)
}

/** Works out from a source's state and its own attempts whether, and when, it gets the request again. */
function assess<S extends Source>(source: S, { attempts }: Request): Candidate<S> {
  const own = attempts.filter((attempt) => attempt.source.id === source.id)
  const last = own.at(-1)
  const patienceMs = source.isOptional && !isUp(source) ? FAILOVER_MS : PATIENCE_MS[source.state]
  const expectedUntilMs = patienceMs === Infinity ? Infinity : source.sinceMs + patienceMs
  const open = { source, last, isNeeded: source.isOptional !== true, retryMs: -Infinity, expectedUntilMs }
  const givenUp = { ...open, retryMs: Infinity, expectedUntilMs: -Infinity }
  if (last === undefined) return open
  const { kind } = last.outcome
  const times = own.filter(({ outcome }) => outcome.kind === kind).length
  if (kind === 'inFlight') return { ...givenUp, expectedUntilMs: Infinity }
  if (source.isOptional && kind !== 'deferred') return givenUp
  if (kind === 'uninformed' && source.state !== 'ready') return { ...open, retryMs: Infinity }
  if (kind === 'lost' && times < LOSSES_MAX.each) {
    // A source that has lost the call without going down would probably do so again.
    const wentDown = !isUp(source) || source.sinceMs > last.sentMs
    return wentDown ? open : { ...givenUp, expectedUntilMs: last.endedMs + STATUS_DELAY_MS }
  }
  if (kind !== 'deferred' && kind !== 'left' && kind !== 'uninformed') return givenUp
  if (source.tier === 'upstream' && own.length >= UPSTREAM_ATTEMPTS_MAX) return givenUp
  const { minMs, maxMs } = BACKOFF[source.tier][kind === 'left' ? kind : 'deferred']
  return { ...open, retryMs: last.endedMs + Math.min(maxMs, minMs * 2 ** (times - 1)) }
}

/** Returns when a candidate is due if nothing changes, or Infinity. */
function dueMsOf(candidate: Candidate, all: readonly Candidate[], { isRepeatable }: Request): number {
  const { source, retryMs } = candidate
  if (!isUp(source)) return Infinity
  const place = all.indexOf(candidate)
  const delays = all.map((other, i) => {
    const sent = other.last?.outcome.kind === 'inFlight' ? other.last : undefined
    // The gateway abandons the requests of a silent replica by itself, and they then count as deferred.
    if (sent !== undefined && (!isRepeatable || other.source.tier === 'replica')) return Infinity
    if (sent?.source.isExclusive && source.tier !== 'replica') return Infinity
    const order = TIERS.indexOf(other.source.tier) - TIERS.indexOf(source.tier)
    // The operator has ranked the upstreams.
    if (order < 0 || (source.tier === 'upstream' && i < place)) return failoverMsOf(other)
    if (order > 0 || sent === undefined || other.source.state === 'silent') return -Infinity
    return sent.sentMs + (other.source.hedgeAfterMs ?? Infinity)
  })
  return Math.max(retryMs, source.notBeforeMs ?? -Infinity, ...delays)
}

/** Returns until when a candidate keeps the request from later tiers. Load alone never moves a request there. */
function failoverMsOf({ source, last, expectedUntilMs }: Candidate): number {
  const hasFailed = ['left', 'uninformed', 'lost'].includes(last?.outcome.kind ?? '')
  if (source.tier === 'node' && hasFailed) return -Infinity
  const isAway = !isUp(source) && source.state !== 'busy'
  return Math.min(expectedUntilMs, isAway ? source.sinceMs + FAILOVER_MS : Infinity)
}

type Wait = readonly [reason: WaitReason, untilMs: number]

function waitOf({ source, last, retryMs, expectedUntilMs }: Candidate, dueMs: number): Wait {
  const kind = last?.outcome.kind
  if (kind === 'uninformed' && source.state !== 'ready') return ['recovery', expectedUntilMs]
  if (retryMs === Infinity || source.state === 'busy') return ['turn', expectedUntilMs]
  if (!isUp(source)) return ['recovery', expectedUntilMs]
  // A candidate that is not due at any time is no reason to wait. The one that holds it back may be.
  return [kind === 'left' || kind === 'uninformed' ? 'head' : 'turn', dueMs === Infinity ? -Infinity : dueMs]
}

/** Returns the step that waits for the first of these times, or undefined if all have passed. */
function waitFor(waits: readonly Wait[], request: Request, { nowMs }: View): Step<never, never> | undefined {
  const endOf = ([reason, untilMs]: Wait): number =>
    Math.min(untilMs, request.waitsUntilMs[reason] ?? Infinity)
  const open = waits.filter((wait) => endOf(wait) > nowMs)
  if (open.length === 0) return undefined
  const untilMs = Math.min(request.untilMs, ...open.map(endOf))
  return { kind: 'wait', untilMs, reasons: open.map(([reason]) => reason) }
}

/** Returns true if a source gets requests. */
export function isUp({ state }: Source): boolean {
  return state === 'ready' || state === 'lagging'
}

function attemptsWith<A extends Attempt>(
  { attempts }: Pick<Request<A>, 'attempts'>,
  ...kinds: readonly Outcome['kind'][]
): A[] {
  return attempts.filter(({ outcome }) => kinds.includes(outcome.kind))
}
