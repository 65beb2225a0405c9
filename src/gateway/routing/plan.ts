/**
 * The planner: decides the next step of a request from its attempts so far and the state of its *sources*,
 * the servers that may have what it reads. Those are in three *tiers*, in the order of preference: replicas,
 * nodes and upstreams. It is a pure function, and route-loop.ts carries out its steps.
 * docs/internals/routing.md says which sources a call has.
 *
 * The first rule that matches decides:
 *
 * 1. A source has answered, and the answer reveals no unserved block: respond with it.
 * 2. The deadline has passed, or a call with side effects may have run without an answer: time out. If only
 *    optional sources have not responded at the deadline, rule 10 applies instead.
 * 3. The answer reveals an unserved block: wait for that block.
 * 4. The request has no head: wait while one can be expected.
 * 5. The request seems to bring down replicas: fail.
 * 6. A candidate is due: send the request there.
 * 7. A source has left the request's head, and another head is served: rebind.
 * 8. A response or a candidate is worth waiting for: wait.
 * 9. A candidate that is needed has not responded: fail as unavailable.
 * 10. No source has the data: report it as missing.
 *
 * An answer *reveals* a block if it may depend on it, as a node's `pending` does on that node's head. A
 * source has *left* a head if that block is not on its chain, as after a reorg. A source is *optional* if the
 * request has a valid response without it, and otherwise *needed*.
 *
 * A *report* is a response that the data is absent, and a *candidate* is a source that has not reported yet.
 * It is *due* once no backoff and no preferred source holds it back. A node's report counts only if that node
 * could have known. So a node that lacks the served head remains a candidate, and a report of missing data
 * does not rule out a node that keeps more history. Once a report counts, lagging or slow nodes get only half
 * a second more.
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
  readonly state: keyof typeof WAIT_MS_BY_STATE
  /**
   * When it last became available, or unavailable. This is derived from its statuses, and never from
   * requests.
   */
  readonly sinceMs: number
  /** Set if the request has a valid response without this source. */
  readonly isOptional?: boolean | undefined
  /**
   * The earliest time at which it gets the request. Set while a better source of its tier is about to be
   * ready.
   */
  readonly notBeforeMs?: number | undefined
  /**
   * How long it may take before another source of its tier gets the request too. Default: until it falls
   * silent.
   */
  readonly hedgeAfterMs?: number | undefined
  /**
   * Set if no other node or upstream may get the request while this source has it, even if it falls silent,
   * because the request may be what crashes it.
   */
  readonly isExclusive?: boolean | undefined
  /**
   * Set if it has more than the nodes that have reported, such as older data, so that it must be asked before
   * their reports count. The value says whether that includes what the request needs: `surely` for a range of
   * blocks or a method, and `perhaps` for a hash.
   */
  readonly hasMore?: 'surely' | 'perhaps' | undefined
}

export interface Outcome {
  readonly kind:
    | 'inFlight'
    /** A result, or an error that is about the call. */
    | 'answer'
    /** A node's answer that a replica or another node may improve on, such as null for a transaction. */
    | 'tentative'
    /** The source reports that it lacks the data or the method. */
    | 'lacks'
    /** A node's report that counts only if all nodes agree, such as logs that may leave out pruned ones. */
    | 'partial'
    /** The source is not on the chain of the request's head. */
    | 'left'
    /**
     * A node could not have known, because it lacks the served head. It is asked again once it has that head.
     */
    | 'uninformed'
    /** The request had no effect, and the source may accept it later. */
    | 'deferred'
    /** The request had no effect, and the source is not asked again. */
    | 'refused'
    /** There is no response, and the call may have run. */
    | 'lost'
  /** The number of the source's own head, if an answer depends on it. */
  readonly reveals?: number | undefined
  /** Identifies the head that the source has left, in the form that `headId` returns. */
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
  /**
   * Set if all nodes are asked, because only one may have a transaction in its pool: how long the other nodes
   * may take after the first tentative answer.
   */
  readonly searchMs?: number | undefined
  /**
   * For each reason, a time at which the request stops waiting before its deadline. That happens if too many
   * other requests are waiting, or to leave time for a last attempt.
   */
  readonly waitsUntilMs: Readonly<Partial<Record<WaitReason, number>>>
  readonly attempts: readonly A[]
}

/** The current state of the gateway, as far as it concerns one request. */
export interface View<S extends Source = Source> {
  readonly nowMs: number
  readonly served: { readonly position: number; readonly head: { readonly number: number } } | undefined
  /** The request's sources, best first. */
  readonly sources: readonly S[]
  /** Set if the request cannot be bound to a head: what it is waiting for, and since when. */
  readonly awaited?: { readonly what: keyof typeof WAIT_MS_BY_AWAITED; readonly sinceMs: number }
  /** A replica's id for each time that it fell silent with this request, unless the network was the cause. */
  readonly stalled?: readonly unknown[]
}

/**
 * What a request waits for. `turn`: a response, the end of a backoff, or a busy source. `recovery`: a source
 * that is unavailable. `head`: another served head.
 */
export type WaitReason = 'turn' | 'recovery' | 'head'

export type Step<S extends Source = Source, A extends Attempt = Attempt> =
  /** Any one of these sources will do. They are of one tier, best first. */
  | { readonly kind: 'send'; readonly to: readonly S[] }
  /** A wait also ends when an attempt does, or when the view changes. */
  | { readonly kind: 'wait'; readonly untilMs: number; readonly reasons: readonly WaitReason[] }
  | { readonly kind: 'respond'; readonly attempt: A }
  /**
   * `source` is the one that has not responded. It is absent if there is no head, or if rule 5 has matched.
   */
  | { readonly kind: 'unavailable'; readonly source?: S }
  | { readonly kind: 'rebind' }
  | { readonly kind: 'missing' }
  | { readonly kind: 'timeout' }

/** How long an unavailable source is waited for (5 s). */
const OUTAGE_MS = gatewayLimits.outageWaitMaxMs.value
/** How long an unavailable source keeps a request from going to the later tiers (400 ms). */
const FAILOVER_MS = gatewayLimits.standInDelayMs.value
/**
 * The shortest wait for a head, and the longest for a lagging or slow node after another has reported (500
 * ms).
 */
const HEAD_WAIT_MS = gatewayLimits.headWaitMaxMs.value

/**
 * How long a source in each state is waited for, from its `sinceMs`. Only `ready` and `lagging` sources get
 * requests.
 */
const WAIT_MS_BY_STATE = {
  ready: Infinity,
  /** A node that lacks the served head, but may have the blocks that the request reads. */
  lagging: OUTAGE_MS,
  /**
   * Replicas that fell silent under load, or a complete replica that is briefly unavailable while another
   * lacks the state.
   */
  busy: Infinity,
  /** Connected, but its status or its node is overdue. */
  silent: Infinity,
  /** It lacks the served head, which the request needs. */
  behind: OUTAGE_MS,
  down: OUTAGE_MS,
}

/** How long a request without a head waits, depending on what it is waiting for. */
const WAIT_MS_BY_AWAITED = {
  firstHead: OUTAGE_MS,
  /** The next read lease (10 s). */
  lease: gatewayLimits.leaseWaitMaxMs.value,
  /** A member has the block that the request needs, or the gateway group is switching to a new head. */
  knownBlock: Infinity,
  unknownBlock: 0,
}

/** The delay before a source gets a request again. It doubles each time. */
const BACKOFF = {
  replica: { deferred: BUSY_BACKOFF, left: { minMs: 500, maxMs: 500 } },
  // Retry a node that has left the head only slowly, because retries compete with its master's calls for the
  // new branch.
  node: { deferred: { minMs: 100, maxMs: 250 }, left: { minMs: 1_000, maxMs: 8_000 } },
  upstream: { deferred: { minMs: 250, maxMs: 250 }, left: { minMs: 250, maxMs: 250 } },
}
const UPSTREAM_ATTEMPTS_MAX = 3
/**
 * How often a call may be lost, by each source and by all together. The call itself may be what brings a
 * source down.
 */
const LOSSES_MAX = { each: 2, all: 16 }
/** How soon after a lost call a status shows whether its source went down. */
const STATUS_DELAY_MS = 200
/**
 * A replica *stalls* on a request if it falls silent while it has it. After this many stalls, a request is
 * kept from all other replicas. It fails after twice as many.
 */
const STALLS_MAX = 2

/** Returns the next step of a request. The numbers are those of the rules above. */
export function plan<S extends Source, A extends Attempt>(request: Request<A>, view: View<S>): Step<S, A> {
  const { nowMs, served, awaited } = view
  const [answer] = attemptsWith(request, 'answer')

  // Rule 1: respond with an answer that reveals no unserved block.
  if (answer !== undefined && (answer.outcome.reveals ?? -1) <= (served?.head.number ?? -1))
    return { kind: 'respond', attempt: answer }

  // Rule 2: time out.
  if (!request.isRepeatable && attemptsWith(request, 'lost', 'left').length > 0) return { kind: 'timeout' }
  if (nowMs >= request.untilMs) return { kind: isMissing(request, view) ? 'missing' : 'timeout' }

  // Rule 3: wait for the block that the answer reveals.
  if (answer !== undefined) return waitFor([['head', Infinity]], request, view) ?? { kind: 'unavailable' }

  // Rule 4: wait for a head.
  if (awaited !== undefined && attemptsWith(request, 'inFlight').length === 0) {
    const untilMs = Math.max(
      request.startMs + HEAD_WAIT_MS,
      awaited.sinceMs + WAIT_MS_BY_AWAITED[awaited.what],
    )
    return waitFor([['head', untilMs]], request, view) ?? { kind: 'unavailable' }
  }

  // Rule 5: stop a request that brings down replicas.
  if (isPoison(request, view)) return { kind: 'unavailable' }

  return planAmongCandidates(request, view)
}

/** Applies rules 6 to 10 to a request that has a head, but no answer yet. */
function planAmongCandidates<S extends Source>(request: Request, view: View<S>): Step<S, never> {
  const candidates = candidatesOf(request, view)
  const dueMs = (candidate: Candidate): number => dueMsOf(candidate, candidates, request)

  // Rule 6: send the request to the first tier that has a candidate which is due.
  const due = candidates.filter((one) => dueMs(one) <= view.nowMs).map(({ source }) => source)
  const tier = TIERS.find((name) => due.some((source) => source.tier === name))
  if (tier !== undefined) return { kind: 'send', to: due.filter((source) => source.tier === tier) }

  // Rule 7: rebind if a source has left an outdated head, and no responsive source is still working on the request.
  const isWorking = ({ last, source }: Candidate) =>
    last?.outcome.kind === 'inFlight' && source.state !== 'silent'
  const isOutdated = ({ last }: Candidate) =>
    last?.outcome.kind === 'left' && last.outcome.left !== headId(view.served)
  if (candidates.some(isOutdated) && !candidates.some(isWorking)) return { kind: 'rebind' }

  // Rule 8: wait.
  const waits = candidates.map((one) => waitOf(one, dueMs(one)))
  const wait = waitFor(waits, request, view)
  if (wait !== undefined) return wait

  // Rules 9 and 10: give up.
  const needed = candidates.find(({ isNeeded }) => isNeeded)
  return needed === undefined ? { kind: 'missing' } : { kind: 'unavailable', source: needed.source }
}

/**
 * Returns true if so many sources have stalled on a request, or have lost it, that the request is probably
 * the cause.
 */
export function isPoison(
  request: Pick<Request, 'attempts'>,
  { stalled = [] }: Pick<View, 'stalled'>,
): boolean {
  return stalled.length >= 2 * STALLS_MAX || attemptsWith(request, 'lost').length >= LOSSES_MAX.all
}

/** Returns true if the data can be reported as missing, because every source that is needed has reported that. */
function isMissing(request: Request, view: View): boolean {
  const awaitsHead = view.awaited !== undefined || attemptsWith(request, 'answer').length > 0
  return !awaitsHead && !candidatesOf(request, view).some(({ isNeeded }) => isNeeded)
}

/** A source that has not reported on the data yet. */
interface Candidate<S extends Source = Source> {
  readonly source: S
  /** The request's last attempt at this source. */
  readonly last: Attempt | undefined
  /** False if the data can be reported as missing without it. */
  readonly isNeeded: boolean
  /** When it may get the request if it is up, or Infinity if it may not. */
  readonly retryMs: number
  /** Until when it is worth waiting for. */
  readonly expectedUntilMs: number
}

/** Lists the sources that have not reported on the data yet, and that still matter. */
function candidatesOf<S extends Source>(request: Request, view: View<S>): Candidate<S>[] {
  const reports = attemptsWith(request, 'tentative', 'lacks', 'partial')
  const nodeReport = reports.find(({ source }) => source.tier === 'node')

  // Include a source that has left the view with the request in flight, as in a drain, because it may still respond.
  const leaving = attemptsWith(request, 'inFlight')
    .map(({ source }) => source as S)
    .filter((source) => !view.sources.some(({ id }) => id === source.id))

  const candidates: Candidate<S>[] = []
  for (const source of [...view.sources, ...leaving]) {
    if (reports.some((report) => report.source.id === source.id)) continue

    const candidate = assess(isProtected(source, view) ? { ...source, state: 'busy' } : source, request)
    if (source.tier === 'replica' || nodeReport === undefined) {
      candidates.push(candidate)
      continue
    }

    const weighed = weighAgainstReport(candidate, nodeReport, { request, view })
    if (weighed !== undefined) candidates.push(weighed)
  }
  return candidates
}

/**
 * Decides whether a node or an upstream still matters, now that a node has reported the data as absent.
 *
 * @returns the candidate unchanged if it must still be asked, a copy with a shorter wait if it gets only a
 * little more time, and undefined if the request no longer waits for it
 */
function weighAgainstReport<S extends Source>(
  candidate: Candidate<S>,
  report: Attempt,
  { request, view }: { readonly request: Request; readonly view: View },
): Candidate<S> | undefined {
  const { source, last } = candidate
  const { state, sinceMs } = source
  const lastOutcome = last?.outcome.kind
  // A source may respond soon if it is up and has not been asked yet, or if it has the request in flight.
  const mayRespondSoon = lastOutcome === undefined ? isUp(source) : lastOutcome === 'inFlight'
  const lacksHead = ['lagging', 'behind'].includes(state)

  // A source with more history is still needed, unless it only perhaps has the data and must first catch up.
  // If it is silent, limit the wait to that for a source that is down.
  if (source.hasMore) {
    if (state === 'silent') return { ...candidate, expectedUntilMs: sinceMs + OUTAGE_MS }

    const mustCatchUp = lacksHead && !mayRespondSoon
    if (source.hasMore === 'perhaps' && mustCatchUp)
      return optionalUntil(sinceMs + HEAD_WAIT_MS, candidate, view)
    return candidate
  }

  // After a tentative answer, such as null for a transaction, wait only for the other nodes, and only for
  // `searchMs`.
  const [tentative] = attemptsWith(request, 'tentative')
  if (tentative) {
    if (source.tier !== 'node' || !mayRespondSoon) return undefined
    return optionalUntil(tentative.endedMs + (request.searchMs ?? 0), candidate, view)
  }

  // A source is still needed if it is ready, may have run the call, or has a call that no other source may get.
  if (lastOutcome === 'lost' || state === 'ready') return candidate
  if (lastOutcome === 'inFlight' && blocksOthers(source, request, view)) return candidate

  // A slow or lagging source gets half a second.
  if (mayRespondSoon) return optionalUntil(Math.max(sinceMs, report.endedMs) + HEAD_WAIT_MS, candidate, view)
  if (lacksHead) return optionalUntil(sinceMs + HEAD_WAIT_MS, candidate, view)

  // The source is unavailable. Drop it, because the report is what the caller would get without Drover.
  if (attemptsWith(request, 'partial').length === 0) return undefined

  // A partial report counts only if all nodes agree, however. So the source stays needed without being waited
  // for, which makes the request fail (rule 9).
  return { ...candidate, last: undefined, retryMs: Infinity, expectedUntilMs: -Infinity }
}

/** Returns a candidate as optional, and waited for until `untilMs`. Returns undefined once that has passed. */
function optionalUntil<S extends Source>(
  untilMs: number,
  candidate: Candidate<S>,
  { nowMs }: View,
): Candidate<S> | undefined {
  return nowMs < untilMs ? { ...candidate, isNeeded: false, expectedUntilMs: untilMs } : undefined
}

/**
 * Returns true if the call must not go on to another source while this one has it: it has side effects, or
 * this source has it exclusively and an upstream is among the sources.
 */
function blocksOthers({ isExclusive }: Source, { isRepeatable }: Request, { sources }: View): boolean {
  return !isRepeatable || (isExclusive === true && sources.some(({ tier }) => tier === 'upstream'))
}

/** Returns true for a healthy replica that must not get the request, because the request has stalled other replicas. */
function isProtected({ id, tier, state }: Source, { stalled = [] }: View): boolean {
  return tier === 'replica' && state === 'ready' && stalled.length >= STALLS_MAX && !stalled.includes(id)
}

/**
 * Works out from a source's state and its own attempts whether, and when, it gets the request again. It does
 * after a backoff if the failure was transient, and once more after a lost call if it has been down since. An
 * optional source gets it again only if it has deferred it.
 */
function assess<S extends Source>(source: S, { attempts }: Request): Candidate<S> {
  const own = attempts.filter((attempt) => attempt.source.id === source.id)
  const last = own.at(-1)
  const waitMs = source.isOptional && !isUp(source) ? FAILOVER_MS : WAIT_MS_BY_STATE[source.state]
  const expectedUntilMs = waitMs === Infinity ? Infinity : source.sinceMs + waitMs

  // `eligible` may get the request at once. `givenUp` never gets it again, and is not waited for.
  const eligible = { source, last, isNeeded: source.isOptional !== true, retryMs: -Infinity, expectedUntilMs }
  const givenUp = { ...eligible, retryMs: Infinity, expectedUntilMs: -Infinity }
  if (last === undefined) return eligible

  const { kind } = last.outcome
  const times = own.filter(({ outcome }) => outcome.kind === kind).length

  // Wait for an attempt in flight without a limit, but do not send it twice.
  if (kind === 'inFlight') return { ...givenUp, expectedUntilMs: Infinity }
  if (source.isOptional && kind !== 'deferred') return givenUp

  // Wait for a node that lacked the served head, but do not ask it again before it has that head.
  if (kind === 'uninformed' && source.state !== 'ready') return { ...eligible, retryMs: Infinity }

  // Retry a lost call only if its source went down, because otherwise the source would probably lose it again. Wait
  // briefly for the status that would show that.
  if (kind === 'lost' && times < LOSSES_MAX.each) {
    const wentDown = !isUp(source) || source.sinceMs > last.sentMs
    return wentDown ? eligible : { ...givenUp, expectedUntilMs: last.endedMs + STATUS_DELAY_MS }
  }

  // Retry after a transient failure, with exponential backoff.
  const isTransient = kind === 'deferred' || kind === 'left' || kind === 'uninformed'
  if (!isTransient) return givenUp
  if (source.tier === 'upstream' && own.length >= UPSTREAM_ATTEMPTS_MAX) return givenUp
  const { minMs, maxMs } = BACKOFF[source.tier][kind === 'left' ? kind : 'deferred']
  return { ...eligible, retryMs: last.endedMs + Math.min(maxMs, minMs * 2 ** (times - 1)) }
}

/**
 * Returns when a candidate should get the request if nothing changes, or Infinity if it should not. That is
 * once its own backoff has ended, and none of `all` the candidates holds it back any more.
 */
function dueMsOf(candidate: Candidate, all: readonly Candidate[], { isRepeatable }: Request): number {
  const { source, retryMs } = candidate
  if (!isUp(source)) return Infinity

  // Work out until when each candidate holds this one back.
  const rank = all.indexOf(candidate)
  const delays = all.map((other, i) => {
    // Wait for an attempt in flight that must not be duplicated. That includes any attempt at a replica: if
    // the replica falls silent, the gateway abandons the attempt anyway, which then ends as `deferred` and
    // frees the request.
    const sent = other.last?.outcome.kind === 'inFlight' ? other.last : undefined
    if (sent !== undefined && (!isRepeatable || other.source.tier === 'replica')) return Infinity
    if (sent?.source.isExclusive && source.tier !== 'replica') return Infinity

    // Wait for a preferred source: one of an earlier tier, or an upstream that the operator has listed first.
    const tierOrder = TIERS.indexOf(other.source.tier) - TIERS.indexOf(source.tier)
    if (tierOrder < 0 || (source.tier === 'upstream' && i < rank)) return failoverMsOf(other)

    // Within a tier, wait for a responsive source with the request in flight until it is time to hedge.
    if (tierOrder > 0 || sent === undefined || other.source.state === 'silent') return -Infinity
    return sent.sentMs + (other.source.hedgeAfterMs ?? Infinity)
  })

  return Math.max(retryMs, source.notBeforeMs ?? -Infinity, ...delays)
}

/**
 * Returns until when a candidate keeps the request from going to later tiers. An unavailable one does so for
 * the first `FAILOVER_MS` of its outage, and a node whose attempt has failed not at all. Any other does so
 * for as long as it is waited for. That includes a busy one, so that load alone never moves a request to a
 * node.
 */
function failoverMsOf({ source, last, expectedUntilMs }: Candidate): number {
  const hasFailed = ['left', 'uninformed', 'lost'].includes(last?.outcome.kind ?? '')
  if (source.tier === 'node' && hasFailed) return -Infinity

  const isUnavailable = !isUp(source) && source.state !== 'busy'
  return Math.min(expectedUntilMs, isUnavailable ? source.sinceMs + FAILOVER_MS : Infinity)
}

type Wait = readonly [reason: WaitReason, untilMs: number]

/** Returns why, and until when, the request waits for a candidate. `WaitReason` explains the reasons. */
function waitOf({ source, last, retryMs, expectedUntilMs }: Candidate, dueMs: number): Wait {
  const kind = last?.outcome.kind
  const mustReachHead = kind === 'uninformed' && source.state !== 'ready'
  if (mustReachHead) return ['recovery', expectedUntilMs]

  // A source that will not be asked again is waited for only while its response or its next status is expected.
  const isNotAskedAgain = retryMs === Infinity
  if (isNotAskedAgain || source.state === 'busy') return ['turn', expectedUntilMs]
  if (!isUp(source)) return ['recovery', expectedUntilMs]

  // The source is up, so wait until it is due. If it is never due, do not wait for it: the candidate that holds
  // it back has a wait of its own.
  const reason = kind === 'left' || kind === 'uninformed' ? 'head' : 'turn'
  return [reason, dueMs === Infinity ? -Infinity : dueMs]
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

/** Returns true if a source is in a state in which it gets requests. */
export function isUp({ state }: Source): boolean {
  return state === 'ready' || state === 'lagging'
}

function attemptsWith<A extends Attempt>(
  { attempts }: Pick<Request<A>, 'attempts'>,
  ...kinds: readonly Outcome['kind'][]
): A[] {
  return attempts.filter(({ outcome }) => kinds.includes(outcome.kind))
}
