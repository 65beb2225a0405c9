/**
 * *Binds* a request body, which is a single call or a batch, to one served head, so that all its calls are
 * read there. Then sends it, unparsed, to a replica that has that head.
 *
 * Nearly every body succeeds at its first attempt. Only the others reach the planner (plan.ts), which decides
 * whether to wait, to retry, or to turn to another *source*: a replica, a node or an upstream. If it chooses
 * a node or an upstream, the calls continue one by one (forward/call-route.ts), as do the calls that the
 * replica cannot serve.
 */
import { andThen } from '#base/lib/maybe-promise.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Caller, Outcome } from '#cluster/link/requests.ts'
import { distanceMs, isFarther, SAME_DISTANCE_MS } from '#cluster/net/distance.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { readBody } from '#ethereum/rpc/server/envelope.ts'
import type { ResponseItem, RetryItem } from '#ethereum/rpc/server/response.ts'
import { type Attempt, type AttemptDeps, Attempts } from './attempts.ts'
import { Balancer } from './balancer.ts'
import { ColdCallTable, kindOf } from './cold-call-table.ts'
import { feedOf, type Links } from './links.ts'
import { fetchesState, highestKnown, isWithin } from './members.ts'
import { isPoison, type Source, type View } from './plan.ts'
import { type ReplicaDeps, type ReplicaResponse, ReplicaSources, type Silence } from './replica-sources.ts'
import { BLOCK_READS, type Requirements, tracesOldBlock } from './requirements.ts'
import {
  answerOf,
  type CallLimits,
  type Reply,
  type RouteLoop,
  type Sent,
  type Server,
} from './route-loop.ts'
import type { Coverage } from './coverage.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'

/** The shortest wait for a head. */
export const WAIT_MS = gatewayLimits.headWaitMaxMs.value

/** A body that is bound to a head. */
export type Routed =
  | ReplicaResponse
  /**
   * The calls must go to a node or an upstream, because no replica is available, or because they read state
   * that may be wrong at the replicas.
   */
  | {
      readonly kind: 'standIn'
      readonly head: HeadContext
      /**
       * The replicas that fell silent while they had the body. The routing of each single call takes them
       * over.
       */
      readonly silences: readonly Silence[]
      /**
       * The attempts that replicas have refused or lost. They count as earlier attempts of each single call.
       */
      readonly failures: readonly Sent<never>[]
    }

export type RouteResult =
  | Routed
  /** No head is served, the head is below `minBlock`, or no source was available in time. */
  | { readonly kind: 'unavailable' }
  /** The request's deadline has passed, for example because the replicas were busy until then. */
  | { readonly kind: 'late' }

export interface RouteOptions extends CallLimits {
  readonly minBlock: number
  /** Undefined for the gateway's internal block reads. */
  readonly needs?: Requirements | undefined
  /** Links to use only if no other replica is available. */
  readonly avoided?: readonly Link[] | undefined
}

interface Deps extends AttemptDeps, Pick<ReplicaDeps, 'silentLoad'> {
  readonly links: ReplicaDeps['links'] & Pick<Links, 'identity'>
  readonly head: HeadView
  readonly loop: RouteLoop
  readonly coverage: Pick<Coverage, 'isSuspect'>
  /** Lists the nodes and upstreams. */
  readonly standIns: () => readonly Source[]
}

/** The state of a body that has reached the planner. */
interface PlannedBody {
  readonly body: Uint8Array
  readonly needs: Requirements
  readonly caller: Caller
  readonly replicas: ReplicaSources
  readonly binding: Binding
  readonly attempts: readonly Sent<Routed>[]
}

export class Router {
  readonly #deps: Deps
  readonly #replicas: ReplicaDeps
  readonly #startedMs: number
  readonly #coldCalls = new ColdCallTable()
  /**
   * The feed position of the newest head for which a far replica was chosen, and when that first happened.
   */
  #sentFar = { position: -1, sinceMs: 0 }

  constructor(deps: Deps) {
    const { head, links, silentLoad, clock, metrics } = deps
    const balancer = new Balancer(deps)
    this.#deps = deps
    this.#replicas = {
      head,
      links,
      silentLoad,
      clock,
      metrics,
      balancer,
      attempts: new Attempts(balancer, deps),
    }
    this.#startedMs = clock.nowMs()
  }

  /**
   * Serves a body of reads at a single head whose number is at least `minBlock`. Returns synchronously if the replica in
   * this thread does.
   */
  route(body: Uint8Array, given: RouteOptions): RouteResult | Promise<RouteResult> {
    const { balancer, attempts, clock } = this.#replicas
    const arrivedMs = clock.nowMs()
    const head = this.#deps.head.bind(arrivedMs, given.minBlock, given.caller.burst)

    // Adjust the requirements by what a glance at the body shows. A *cold* call reads state that on-demand
    // replicas usually lack, so it should avoid them. The trace of an old block is in no replica's cache, so
    // any replica will do.
    const mayBeCold = balancer.hasOnDemand && given.needs?.suitsOnDemand && covers(given.needs.part, 'state')
    const kind = mayBeCold ? kindOf(body) : undefined
    const options = this.#avoidOnDemandIfCold(spreadIfBackfill(given, body, head), kind)

    // Use the planner unless a replica can get the body right away. The `holder` is a replica that has the head.
    const { needs = BLOCK_READS, caller, untilMs } = options
    const isDirect = head !== undefined && options.avoided === undefined && !this.isSuspect(head, needs, body)
    const holder = isDirect ? balancer.pick(needs) : undefined
    if (head === undefined || holder === undefined) return this.#plan(body, options, { arrivedMs })

    const shouldWaitForNearer = this.#nearerUntilMs(holder.link, head, needs.part)
    if (shouldWaitForNearer) return this.#plan(body, options, { arrivedMs })

    const attempt = attempts.begin({ body, needs, caller, untilMs }, { holder, head }, 'hedged')
    const finish = (outcome: Outcome): RouteResult | Promise<RouteResult> => {
      attempts.end(attempt, outcome)
      if (kind !== undefined && outcome.kind === 'response' && fetchesState(attempt.holder.link))
        this.#coldCalls.record(kind, outcome.response.items)

      if (outcome.kind !== 'response' || outcome.response.items.some(isRetry))
        return this.#plan(body, options, { arrivedMs, first: [attempt, outcome] })

      return {
        kind: 'response',
        response: attempts.resumable(attempt, outcome.response),
        head,
        from: attempt.holder.link,
        wasSentOnce: attempt.hedge === undefined,
      }
    }
    return andThen(attempt.outcome, finish)
  }

  /** Returns true if a body with these requirements normally goes to the replica in this thread. */
  prefersLocal(needs: Requirements): boolean {
    return this.#replicas.balancer.prefersLocal(needs)
  }

  /**
   * Returns true if no replica may serve a body at this head, because it reads state, and the replicas' state
   * is *suspect*: the masters disagree about it.
   *
   * @param body is parsed as well while the state is suspect. Its requirements may come from a quick search
   * for method names, which can miss one.
   */
  isSuspect(head: HeadContext, { part }: Requirements, body?: Uint8Array): boolean {
    if (!this.#deps.coverage.isSuspect(head)) return false
    return covers(part, 'state') || (body !== undefined && readsState(body))
  }

  /** Returns the head of the last read lease, if requests cannot be bound because that lease has ended. */
  expiredLease(): HeadContext | undefined {
    const { head, clock } = this.#deps
    return head.bind(clock.nowMs(), 0) === undefined ? head.served() : undefined
  }

  /** Returns the head that `route` would bind to now, or undefined if it would wait. */
  boundNow({ minBlock, caller }: Pick<RouteOptions, 'minBlock' | 'caller'>): HeadContext | undefined {
    return this.#deps.head.bind(this.#deps.clock.nowMs(), minBlock, caller.burst)
  }

  /**
   * Resolves to the served head once it is at least `minBlock`, or to undefined if none is expected by `untilMs`.
   * It waits briefly even if that time has passed.
   *
   * It also waits until a first member has connected, because the caller may need the chain's identity or settings,
   * which only members report. A gateway that has just started can get its head from its group before that.
   */
  async head(minBlock: number, caller: Caller, untilMs: number): Promise<HeadContext | undefined> {
    const { head, links, loop, clock } = this.#deps
    const arrivedMs = clock.nowMs()
    const hasMetMember = () => links.identity() !== undefined
    const bind = () => (hasMetMember() ? head.bind(arrivedMs, minBlock, caller.burst) : undefined)
    let bound = bind()

    // Run the loop without sources, so that it only waits, and ends as soon as the request can be bound.
    const view = (): Pick<View<never>, 'sources' | 'awaited'> => {
      bound = bind()
      if (bound !== undefined) return { sources: [] }
      if (hasMetMember()) return this.#withoutHead(minBlock, arrivedMs)
      return { sources: [], awaited: { what: 'firstHead', sinceMs: this.#startedMs } }
    }
    const limits = { caller, untilMs: Math.max(untilMs, arrivedMs + WAIT_MS) }
    if (bound === undefined) await loop.run({ limits, head, view })
    return bound
  }

  /** Creates the object that lists the replicas for the planner, and sends one request to them. */
  replicasFor(needs: Requirements, silences: readonly Silence[] = []): ReplicaSources {
    return new ReplicaSources(needs, silences, this.#replicas)
  }

  /**
   * Steers a body to the complete replicas if on-demand replicas have recently lacked the state for most
   * bodies of its `kind`, which is its method, contract and function.
   */
  #avoidOnDemandIfCold(options: RouteOptions, kind: string | undefined): RouteOptions {
    const { needs } = options
    if (needs === undefined || kind === undefined || this.#coldCalls.suitsOnDemand(kind)) return options
    return { ...options, needs: { ...needs, suitsOnDemand: false } }
  }

  /**
   * Routes a body with the planner, which waits, retries and falls back to the nodes.
   *
   * @param first the attempt that `route` has made, if any, with its outcome
   */
  async #plan(
    body: Uint8Array,
    options: RouteOptions,
    { arrivedMs, first }: { readonly arrivedMs: number; readonly first?: readonly [Attempt, Outcome] },
  ): Promise<RouteResult> {
    const { head, loop, clock, metrics } = this.#deps
    const { needs = BLOCK_READS, caller } = options
    const replicas = this.replicasFor(needs)
    const binding = new Binding(options)

    const attempts: Sent<Routed>[] = []
    if (first !== undefined) {
      const [{ holder, sentMs }] = first
      const outcome = binding.note(await replicas.replyTo(...first))
      const source = { id: holder.link, tier: 'replica', state: 'ready', sinceMs: sentMs } as const
      attempts.push({ source, sentMs, endedMs: clock.nowMs(), outcome })
    }

    const planned = { body, needs, caller, replicas, binding, attempts }
    const view = () => {
      const at = head.bind(arrivedMs, binding.minBlock, binding.burst)
      if (at === undefined) return this.#withoutHead(binding.minBlock, arrivedMs)

      // A replica may reply that it needs a later head, as while it catches up. Wait for that head as long as
      // the replica is among those that have the served one. Otherwise try the other replicas.
      const isTooEarly =
        headId(at) === binding.tooEarly && head.holders().includes(binding.unfinished?.from.address ?? '')
      if (isTooEarly) return { sources: [], awaited: { what: 'unknownBlock', sinceMs: arrivedMs } as const }
      return { sources: this.#sourcesAt(at, planned), stalled: replicas.stalled() }
    }
    const choose = (due: readonly Server<Routed>[]) => replicas.choose(due, options.avoided)
    const end = await loop.run({ limits: options, attempts, head, followsHead: true, view, choose })

    // Count the request as *poison* if so many replicas have stalled on it or lost it that it is probably the
    // cause.
    if (isPoison({ attempts }, { stalled: replicas.stalled() })) metrics.poisonRequests.add(1)
    const routed = answerOf(end) ?? binding.unfinished
    if (routed?.kind !== 'response')
      caller.explain?.(`no replica with ${needs.part} responded at the served head`)
    return routed ?? { kind: end.kind === 'timeout' ? 'late' : 'unavailable' }
  }

  /** Lists the sources of a body at a head: the replicas, and then the nodes and upstreams. */
  #sourcesAt(at: HeadContext, planned: PlannedBody): Server<Routed>[] {
    const { body, needs, caller, replicas, binding, attempts } = planned
    const part = this.#replicas.balancer.partFor(needs.part)

    // Only the first attempt is hedged with a second replica if it is slow, and only that one waits for a
    // nearer replica.
    const isFirst = attempts.length === 0
    const how = isFirst ? 'hedged' : 'unhedged'
    const connected = replicas.list(at, part).map(({ holder, ...source }): Server<Routed> => {
      if (holder === undefined) return source

      const notBeforeMs = isFirst ? this.#nearerUntilMs(holder.link, at, part) : undefined
      if (notBeforeMs !== undefined) caller.explain?.('waited for a nearer replica to reach the new head')
      const send = (limits: CallLimits) =>
        replicas.send(body, { holder, head: at, how }, limits).then(binding.note)
      return { ...source, notBeforeMs, send }
    })

    // A node or an upstream never gets the whole body. Choosing one only ends the routing with `standIn`.
    const failures = attempts.filter((attempt): attempt is Sent<never> =>
      ['refused', 'lost'].includes(attempt.outcome.kind),
    )
    const value = { kind: 'standIn', head: at, silences: replicas.silences, failures } as const
    const send = async () => ({ kind: 'answer', value }) as const
    if (this.isSuspect(at, needs, body))
      return [{ id: 'nodes', tier: 'node', state: 'ready', sinceMs: 0, send }]

    const others = this.#deps.standIns().map((source) => ({ ...source, send }))
    return [...connected, ...replicas.absent(part), ...others]
  }

  /**
   * Returns the planner's `View` of a request that cannot be bound to a head: no sources, and what the
   * request waits for. That decides how long the planner waits: until the deadline for a `knownBlock`, which
   * is about to be served, and only briefly for an `unknownBlock`.
   */
  #withoutHead(minBlock: number, arrivedMs: number): Pick<View<never>, 'sources' | 'awaited'> {
    const { head, links, clock } = this.#deps
    const served = head.served()
    const awaiting = (what: NonNullable<View['awaited']>['what'], sinceMs = arrivedMs) => ({
      sources: [],
      awaited: { what, sinceMs },
    })

    if (head.isSwitching?.(arrivedMs + WAIT_MS)) return awaiting('knownBlock')
    if (served === undefined) return awaiting('firstHead', this.#startedMs)
    if (served.head.number >= minBlock)
      return awaiting('lease', clock.nowMs() - (head.withoutLeaseMs?.() ?? 0))

    // The served head is below `minBlock`. The request waits longer if a member already has that block.
    const highest = highestKnown([...links.all('master'), ...links.all('replica')], served, clock)
    return awaiting(highest >= minBlock ? 'knownBlock' : 'unknownBlock')
  }

  /**
   * Returns until when a request should wait for a nearer replica to reach a new head, instead of going to
   * `chosen`, or undefined if it should not wait. The wait ends once it has lasted as long as the extra round
   * trip time to `chosen`.
   */
  #nearerUntilMs(chosen: Link, at: HeadContext, part: NeededPart): number | undefined {
    const { links, balancer, clock } = this.#replicas
    const farMs = distanceMs(chosen.roundTrip)
    if (farMs <= SAME_DISTANCE_MS || chosen.isLocal) return undefined

    const nowMs = clock.nowMs()
    if (this.#sentFar.position !== at.position) this.#sentFar = { position: at.position, sinceMs: nowMs }

    // Do not wait if the extra round trip has passed, or if a nearer replica already has the head.
    const isNearer = ({ roundTrip }: Link): boolean => isFarther(chosen.roundTrip, roundTrip)
    const { sinceMs } = this.#sentFar
    if (nowMs >= sinceMs + farMs) return undefined
    if (balancer.holding(part).some(({ link }) => isNearer(link))) return undefined

    // Wait only for a nearer replica that could serve the request, and is at most one block behind.
    const nearer = links
      .all('replica')
      .filter((link) => isNearer(link) && covers(link.member.holds ?? 'all', part))
      .filter((link) => feedOf(link.member) === feedOf(chosen.member) && isWithin(1, link, at, clock))
    const untilMs = sinceMs + farMs - Math.min(...nearer.map(({ roundTrip }) => distanceMs(roundTrip)))
    return nowMs < untilMs ? untilMs : undefined
  }
}

/** Tracks which heads a body may be bound to, given the replicas' replies at earlier heads. */
class Binding {
  minBlock: number
  /** Ties the body to the head of the WebSocket messages that arrived together with it. */
  burst: Caller['burst']
  /** The `headId` of a head at which a replica has replied that the calls need a later head. */
  tooEarly: number | undefined
  /**
   * The last response in which the replica has asked for some calls to be retried. Its other responses are
   * still good if no better head comes.
   */
  unfinished: ReplicaResponse | undefined

  constructor({ minBlock, caller }: RouteOptions) {
    this.minBlock = minBlock
    this.burst = caller.burst
  }

  /**
   * Records a replica's reply, and returns its outcome for the body as a whole. If any call must be retried,
   * that outcome is `left`, as if the replica no longer had the head, so that the whole body is sent again.
   */
  readonly note = (reply: Reply<ReplicaResponse>): Reply<Routed> => {
    const { kind, value } = reply
    const retries = value?.response.items.filter(isRetry) ?? []

    // Release the body from the head of its burst of WebSocket messages, because the next attempt needs a later head.
    if (kind === 'left' || retries.length > 0) this.burst = undefined
    if (value === undefined || retries.length === 0) return reply

    const left = headId(value.head)
    this.unfinished = value
    this.minBlock = Math.max(this.minBlock, ...retries.map(({ block = 0 }) => block))
    if (retries.every(({ cause }) => cause === 'early')) this.tooEarly = left
    return { kind: 'left', left }
  }
}

/** Parses a body, and returns true if any of its calls reads state. */
function readsState(body: Uint8Array): boolean {
  const read = readBody(body, 0)
  if (read.kind === 'rejected') return false
  return read.items.some((item) => item.kind === 'call' && covers(partReadBy(item.call.method), 'state'))
}

function isRetry(item: ResponseItem): item is RetryItem {
  return item.kind === 'retry'
}

/**
 * Lets any replica serve the trace of an old block. Traces otherwise prefer the one replica that may have
 * cached them, but those of old blocks are not cached.
 */
function spreadIfBackfill(
  options: RouteOptions,
  body: Uint8Array,
  at: HeadContext | undefined,
): RouteOptions {
  const { needs } = options
  const isOld = needs?.usesTraceCache && at !== undefined && tracesOldBlock(body, at.head.number)
  return isOld ? { ...options, needs: { ...needs, usesTraceCache: false, isBackfill: true } } : options
}
