/**
 * Binds a body of calls to one served head, and sends it, unparsed, to a replica that has that head.
 *
 * Nearly every body succeeds at its first attempt, and only the others reach the planner (plan.ts). If that turns to
 * a node or an upstream, the calls go on one by one (forward/call-route.ts), as do those that the replica cannot serve.
 */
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
import { feedOf } from './links.ts'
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
  /** No replica is available, and a node or an upstream is. Or the body reads state that may be wrong at the replicas. */
  | {
      readonly kind: 'standIn'
      readonly head: HeadContext
      readonly silences: readonly Silence[]
      /** The attempts that replicas have refused or lost, which also count for each call. */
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
  /** Links to use only if no other holder is available. */
  readonly avoided?: readonly Link[] | undefined
}

interface Deps extends AttemptDeps, Pick<ReplicaDeps, 'links' | 'silentLoad'> {
  readonly head: HeadView
  readonly loop: RouteLoop
  readonly coverage: Pick<Coverage, 'isSuspect'>
  /** Lists the nodes and upstreams. */
  readonly standIns: () => readonly Source[]
}

export class Router {
  readonly #deps: Deps
  readonly #replicas: ReplicaDeps
  readonly #startedMs: number
  readonly #coldCalls = new ColdCallTable()
  /** When a request for this position was first about to go to a far replica. */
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

  /** Serves a body of reads at a single head whose number is at least `minBlock`. */
  async route(body: Uint8Array, given: RouteOptions): Promise<RouteResult> {
    const { balancer, attempts, clock } = this.#replicas
    const arrivedMs = clock.nowMs()
    const head = this.#deps.head.bind(arrivedMs, given.minBlock, given.caller.burst)
    const mayBeCold = balancer.hasOnDemand && given.needs?.suitsOnDemand && covers(given.needs.part, 'state')
    const kind = mayBeCold ? kindOf(body) : undefined
    const options = this.#avoidOnDemandIfCold(spreadIfBackfill(given, body, head), kind)

    const { needs = BLOCK_READS, caller, untilMs } = options
    const isDirect = head !== undefined && options.avoided === undefined && !this.isSuspect(head, needs, body)
    const holder = isDirect ? balancer.pick(needs) : undefined
    if (head === undefined || holder === undefined || this.#nearerUntilMs(holder.link, head, needs.part))
      return this.#plan(body, options, { arrivedMs })
    const attempt = attempts.begin({ body, needs, caller, untilMs }, { holder, head }, 'hedged')
    const outcome = await attempt.outcome
    attempts.end(attempt, outcome)
    if (kind !== undefined && outcome.kind === 'response' && fetchesState(attempt.holder.link))
      this.#coldCalls.record(kind, outcome.response.items)

    return outcome.kind === 'response' && !outcome.response.items.some(isRetry)
      ? {
          kind: 'response',
          response: attempts.resumable(attempt, outcome.response),
          head,
          from: attempt.holder.link,
          wasSentOnce: attempt.hedge === undefined,
        }
      : this.#plan(body, options, { arrivedMs, first: [attempt, outcome] })
  }

  /**
   * Returns true if no replica may serve such a body at this head, because its state may be wrong.
   *
   * @param body is parsed while that is so, because its requirements may be from a scan that has missed a method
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
   */
  async head(minBlock: number, caller: Caller, untilMs: number): Promise<HeadContext | undefined> {
    const { head, loop, clock } = this.#deps
    const arrivedMs = clock.nowMs()
    let bound = head.bind(arrivedMs, minBlock, caller.burst)
    const view = () => {
      bound = head.bind(arrivedMs, minBlock, caller.burst)
      return bound === undefined ? this.#withoutHead(minBlock, arrivedMs) : { sources: [] }
    }
    const limits = { caller, untilMs: Math.max(untilMs, arrivedMs + WAIT_MS) }
    if (bound === undefined) await loop.run({ limits, head, view })
    return bound
  }

  /** Opens the replicas as sources of one request. */
  replicasFor(needs: Requirements, silences: readonly Silence[] = []): ReplicaSources {
    return new ReplicaSources(needs, silences, this.#replicas)
  }

  #avoidOnDemandIfCold(options: RouteOptions, kind: string | undefined): RouteOptions {
    const { needs } = options
    if (needs === undefined || kind === undefined || this.#coldCalls.suitsOnDemand(kind)) return options
    return { ...options, needs: { ...needs, suitsOnDemand: false } }
  }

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
    const sourcesAt = (at: HeadContext): Server<Routed>[] => {
      const part = this.#replicas.balancer.partFor(needs.part)
      const how = attempts.length === 0 ? 'hedged' : 'unhedged'
      const connected = replicas.list(at, part).map(({ holder, ...source }): Server<Routed> => {
        if (holder === undefined) return source
        const notBeforeMs = attempts.length === 0 ? this.#nearerUntilMs(holder.link, at, part) : undefined
        if (notBeforeMs !== undefined) caller.explain?.('waited for a nearer replica to reach the new head')
        const send = (limits: CallLimits) =>
          replicas.send(body, { holder, head: at, how }, limits).then(binding.note)
        return { ...source, notBeforeMs, send }
      })
      const failures = attempts.filter((one): one is Sent<never> =>
        ['refused', 'lost'].includes(one.outcome.kind),
      )
      const value = { kind: 'standIn', head: at, silences: replicas.silences, failures } as const
      const send = async () => ({ kind: 'answer', value }) as const
      if (this.isSuspect(at, needs, body))
        return [{ id: 'nodes', tier: 'node', state: 'ready', sinceMs: 0, send }]
      const others = this.#deps.standIns().map((source) => ({ ...source, send }))
      return [...connected, ...replicas.absent(part), ...others]
    }
    const view = () => {
      const at = head.bind(arrivedMs, binding.minBlock, binding.burst)
      if (at === undefined) return this.#withoutHead(binding.minBlock, arrivedMs)
      // A replica that is no longer a holder spoke only for itself.
      const isTooEarly =
        headId(at) === binding.tooEarly && head.holders().includes(binding.unfinished?.from.address ?? '')
      if (!isTooEarly) return { sources: sourcesAt(at), stalled: replicas.stalled() }
      return { sources: [], awaited: { what: 'unknownBlock', sinceMs: arrivedMs } as const }
    }
    const choose = (due: readonly Server<Routed>[]) => replicas.choose(due, options.avoided)
    const end = await loop.run({ limits: options, attempts, head, followsHead: true, view, choose })
    if (isPoison({ attempts }, { stalled: replicas.stalled() })) metrics.poisonRequests.add(1)
    const routed = answerOf(end) ?? binding.unfinished
    if (routed?.kind !== 'response')
      caller.explain?.(`no replica with ${needs.part} responded at the served head`)
    return routed ?? { kind: end.kind === 'timeout' ? 'late' : 'unavailable' }
  }

  /** Returns the view of a request that cannot be bound to a head. */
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
    const highest = highestKnown([...links.all('master'), ...links.all('replica')], served, clock)
    return awaiting(highest >= minBlock ? 'knownBlock' : 'unknownBlock')
  }

  /**
   * Returns until when a request should wait for a nearer replica to reach a new head, instead of going to
   * `chosen`, or undefined if it should not. The wait ends once it has cost as much as the detour would have.
   */
  #nearerUntilMs(chosen: Link, at: HeadContext, part: NeededPart): number | undefined {
    const { links, balancer, clock } = this.#replicas
    const farMs = distanceMs(chosen.roundTrip)
    if (farMs <= SAME_DISTANCE_MS) return undefined
    const nowMs = clock.nowMs()
    if (this.#sentFar.position !== at.position) this.#sentFar = { position: at.position, sinceMs: nowMs }
    const isNearer = ({ roundTrip }: Link): boolean => isFarther(chosen.roundTrip, roundTrip)
    const { sinceMs } = this.#sentFar
    if (nowMs >= sinceMs + farMs || balancer.holding(part).some(({ link }) => isNearer(link)))
      return undefined
    const nearer = links
      .all('replica')
      .filter((link) => isNearer(link) && covers(link.member.holds ?? 'all', part))
      .filter((link) => feedOf(link.member) === feedOf(chosen.member) && isWithin(1, link, at, clock))
    const untilMs = sinceMs + farMs - Math.min(...nearer.map(({ roundTrip }) => distanceMs(roundTrip)))
    return nowMs < untilMs ? untilMs : undefined
  }
}

/** Which heads a body may be bound to, given what replicas have said of the earlier ones. */
class Binding {
  minBlock: number
  burst: Caller['burst']
  /** The `headId` of a head at which a call needed a later one. */
  tooEarly: number | undefined
  /** The last response with `retry` items. Its other items are still good if no better head comes. */
  unfinished: ReplicaResponse | undefined

  constructor({ minBlock, caller }: RouteOptions) {
    this.minBlock = minBlock
    this.burst = caller.burst
  }

  /** Takes note of a replica's reply, and returns its outcome for the body as a whole. */
  readonly note = (reply: Reply<ReplicaResponse>): Reply<Routed> => {
    const { kind, value } = reply
    const retries = value?.response.items.filter(isRetry) ?? []
    // Another attempt needs a later head than the one that the burst is bound to.
    if (kind === 'left' || retries.length > 0) this.burst = undefined
    if (value === undefined || retries.length === 0) return reply
    const left = headId(value.head)
    this.unfinished = value
    this.minBlock = Math.max(this.minBlock, ...retries.map(({ block = 0 }) => block))
    if (retries.every(({ cause }) => cause === 'early')) this.tooEarly = left
    return { kind: 'left', left }
  }
}

function readsState(body: Uint8Array): boolean {
  const read = readBody(body, 0)
  if (read.kind === 'rejected') return false
  return read.items.some((item) => item.kind === 'call' && covers(partReadBy(item.call.method), 'state'))
}

function isRetry(item: ResponseItem): item is RetryItem {
  return item.kind === 'retry'
}

/** The trace of an old block is not cached, so any replica serves it equally well. */
function spreadIfBackfill(
  options: RouteOptions,
  body: Uint8Array,
  at: HeadContext | undefined,
): RouteOptions {
  const { needs } = options
  const isOld = needs?.usesTraceCache && at !== undefined && tracesOldBlock(body, at.head.number)
  return isOld ? { ...options, needs: { ...needs, usesTraceCache: false } } : options
}
