/**
 * Request router: binds a body of calls to one served head, and sends it to a replica that has that head and
 * the required data.
 *
 * After a failure, another replica is tried. If a replica goes silent while handling a request, the request
 * is retried once and then rejected, because it may have caused the hang. If a reorg removes the head, the
 * body is rebound to the new one. The timeout for waiting for a head or a replica is shorter than the request
 * timeout. A busy replica has not failed: the request is offered again until its deadline.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { RpcResponse, ResponseItem } from '#rpc/response.ts'
import { Backoff } from '#lib/backoff.ts'
import { BUSY_BACKOFF } from '#link/limits.ts'
import type { Head } from '#gateway/head/head.ts'
import { feedOf, type Links } from './links.ts'
import { type Attempt, type AttemptDeps, Attempts, type ReplicaRequest } from './attempts.ts'
import { Balancer, type Holder } from './balancer.ts'
import { BLOCK_READS, type Requirements } from './requirements.ts'
import { type ReplicaResponse, type QueryMatchingReplica, referCalls } from './referral.ts'
import type { Link } from '#link/client.ts'
import type { Caller, Outcome } from '#link/requests.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { FAILED_ATTEMPT_LABELS } from '#gateway/metrics.ts'

/** How long a request waits for a head or block that is not served yet. */
export const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Maximum attempts for one request, across all heads that it is bound to. */
const ATTEMPTS_MAX = 16
/** Replicas that may stop responding during one request before it is rejected as suspect. */
const UNRESPONSIVE_REPLICAS_MAX = 2

const SILENT_MS = gatewayLimits.statusTimeoutMs.value
/** A referral does not wait for a replica that lags by more blocks than this. */
const NEAR_BLOCKS = 2
const NONE: readonly Link[] = []

export type RouteResult =
  | (ReplicaResponse & { readonly kind: 'response'; readonly head: HeadContext; readonly isCached?: true })
  /** No head is served, the head is below `minBlock`, or no holder was available in time. */
  | { readonly kind: 'unavailable' }
  /** The request's deadline has passed, for example because the replicas were busy until then. */
  | { readonly kind: 'late' }

export interface RouteOptions {
  readonly minBlock: number
  readonly untilMs: number
  readonly caller: Caller
  /** False if the body contains a call that must not run twice. */
  readonly repeatable: boolean
  /** Undefined for the gateway's internal block reads. */
  readonly needs?: Requirements | undefined
  /** Links to use only if no other holder is available. */
  readonly avoided?: readonly Link[] | undefined
}

export interface Router {
  /** Serves the body from replicas at a single head whose number is at least `minBlock`. */
  route(body: Uint8Array, limits: RouteOptions): Promise<RouteResult>
  /** Returns the head that `route` would bind to now, or undefined if it would wait. */
  boundNow(limits: Pick<RouteOptions, 'minBlock' | 'caller'>): HeadContext | undefined
  /** Resolves to the served head once it is at least `minBlock`, or to undefined after `WAIT_MS`. */
  head(minBlock: number, caller: Caller): Promise<HeadContext | undefined>
}

interface Chosen {
  readonly head: HeadContext
  readonly holder: Holder
}

interface Deps extends AttemptDeps {
  readonly head: Head
  readonly links: Links
}

export function createRouter(deps: Deps): Router {
  const { head, clock } = deps
  const balancer = new Balancer(deps)
  const all = { ...deps, balancer, attempts: new Attempts(balancer, deps) }

  return {
    boundNow: ({ minBlock, caller }) => head.bind(clock.nowMs(), minBlock, caller.burst),
    async head(minBlock, caller) {
      const startMs = clock.nowMs()
      const bind = (): HeadContext | undefined => head.bind(startMs, minBlock, caller.burst)
      return bind() ?? head.wait(bind, startMs + WAIT_MS, caller.signal)
    },
    route: (body, limits) => new RoutingTask(body, limits, all).run(),
  }
}

type RoutingTaskDeps = Deps & { readonly balancer: Balancer; readonly attempts: Attempts }

/** The routing state of one body across all its attempts. */
class RoutingTask implements ReplicaRequest {
  readonly body: Uint8Array
  readonly needs: Requirements
  readonly caller: Caller
  readonly untilMs: number
  readonly #limits: RouteOptions
  readonly #deps: RoutingTaskDeps
  readonly #startMs: number
  #burst: Caller['burst']
  /** The position of the bound head, and the holders that have failed at it. */
  #position: number | undefined
  #tried = NONE
  /** Those of `#tried` that had no room for the request. */
  #busy = NONE
  #backoff: Backoff | undefined
  #failure: 'unavailable' | 'late' = 'unavailable'
  #silences = 0

  constructor(body: Uint8Array, limits: RouteOptions, deps: RoutingTaskDeps) {
    this.body = body
    this.needs = limits.needs ?? BLOCK_READS
    this.caller = limits.caller
    this.untilMs = limits.untilMs
    this.#limits = limits
    this.#deps = deps
    this.#startMs = deps.clock.nowMs()
    this.#burst = limits.caller.burst
  }

  async run(): Promise<RouteResult> {
    const { attempts, head } = this.#deps
    let attempt: Attempt | undefined
    for (let count = 0; count < ATTEMPTS_MAX; count++) {
      if (attempt === undefined) {
        const chosen =
          this.#choose() ??
          (await (this.#busy === NONE ? this.#wait(() => this.#choose()) : this.#waitWhileBusy()))
        if (!chosen) break
        attempt = attempts.begin(this, chosen, this.#limits.repeatable && count === 0 ? 'hedged' : 'unhedged')
      }
      const outcome = await attempt.outcome
      attempts.end(attempt, outcome)
      // After these outcomes, another attempt needs a later head than the one that the burst is bound to.
      if (outcome.kind === 'notHeld' || outcome.kind === 'response') this.#burst = undefined
      if (outcome.kind !== 'response') {
        if (!this.#shouldRetry(attempt, outcome)) break
        if (isOverload(outcome) && count > 0) count-- // only the first counts, so that no later one is hedged
        attempt = attempt.hedge?.attempt
        continue
      }
      const own = {
        kind: 'response',
        response: outcome.response,
        head: attempt.head,
        from: attempt.holder.link,
      } as const
      const routed = own.response.items.some(isReferred)
        ? { ...own, ...(await referCalls(this.body, own, this.#referralQueryAt(own))) }
        : own
      if (!needsLaterHead(routed.response)) return routed
      const isLaterServed = () => (head.served()?.position ?? 0) > own.head.position || undefined
      if (!(await this.#wait(isLaterServed))) return routed
      attempt = undefined
    }
    this.caller.explain?.(`no replica with ${this.needs.part} responded at the served head`)
    return { kind: this.#failure }
  }

  #choose(): Chosen | undefined {
    const at = this.#deps.head.bind(this.#startMs, this.#limits.minBlock, this.#burst)
    if (at === undefined) return undefined
    // After the head has moved, replicas that failed at the old head may be tried again.
    if (at.position !== this.#position) this.#tried = NONE
    this.#position = at.position
    const tried = this.#tried
    const { avoided } = this.#limits
    const holder = (avoided && this.#pickExcept([...tried, ...avoided])) ?? this.#pickExcept(tried)
    return holder && { head: at, holder }
  }

  #pickExcept(links: readonly Link[]): Holder | undefined {
    return this.#deps.balancer.pick(this.needs, links === NONE ? undefined : (link) => !links.includes(link))
  }

  #wait<T>(ready: () => T | undefined, sinceMs = this.#startMs): Promise<T | undefined> {
    return this.#deps.head.wait(ready, Math.min(this.untilMs, sinceMs + WAIT_MS), this.caller.signal)
  }

  /** Chooses again after a pause, among the holders that were busy too. */
  async #waitWhileBusy(): Promise<Chosen | undefined> {
    await this.#pause()
    this.#tried = this.#tried.filter((link) => !this.#busy.includes(link))
    this.#busy = NONE
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs < this.untilMs && !this.caller.signal.aborted) return this.#wait(() => this.#choose(), nowMs)
    this.#failure = 'late'
    return undefined
  }

  #pause(): Promise<void> {
    const { clock } = this.#deps
    const delayMs = (this.#backoff ??= new Backoff(BUSY_BACKOFF)).nextMs()
    return clock.sleep(Math.max(0, Math.min(delayMs, this.untilMs - clock.nowMs())))
  }

  /** Records a failed attempt, and returns whether to retry. */
  #shouldRetry({ holder, hedge }: Attempt, outcome: Exclude<Outcome, { kind: 'response' }>): boolean {
    const { metrics } = this.#deps
    if (outcome.kind === 'late' || this.caller.signal.aborted) {
      hedge?.cancel(outcome)
      this.#failure = 'late'
      return false
    }
    this.#tried = [...this.#tried, holder.link]
    if (isOverload(outcome)) this.#busy = [...this.#busy, holder.link]
    metrics.attemptsFailed.add(1, FAILED_ATTEMPT_LABELS[outcome.kind])
    if (outcome.kind === 'silent' && ++this.#silences === UNRESPONSIVE_REPLICAS_MAX) {
      metrics.poisonRequests.add(1)
      return false
    }
    return this.#limits.repeatable || !mayHaveRun(outcome)
  }

  /**
   * Returns the function that refers the calls that the first replica could not serve. They stay at its head,
   * and therefore on its feed.
   */
  #referralQueryAt({
    head,
    from,
  }: {
    readonly head: HeadContext
    readonly from: Link
  }): QueryMatchingReplica {
    const { balancer, attempts, clock, metrics } = this.#deps
    const links = this.#deps.links.within(feedOf(from.member))
    const { caller, untilMs, needs } = this
    const tried = new Set<Link>()
    /**
     * Returns whether a replica is worth waiting for. An archive replica is often the last to reach a new
     * head.
     */
    const mayCatchUp = (link: Link): boolean => {
      const { status, atMs = 0 } = link.lastStatus() ?? {}
      const isNear = (status?.head?.head.number ?? -Infinity) + NEAR_BLOCKS >= head.head.number
      return !tried.has(link) && status?.phase === 'ready' && isNear && clock.nowMs() - atMs <= SILENT_MS
    }
    return async (body, fits) => {
      const fitting = links.all('replica').filter(fits)
      if (fitting.length === 0) return 'none'
      const pick = () =>
        balancer.pick({ ...needs, part: 'headers' }, (link) => !tried.has(link) && fits(link))
      const sinceMs = clock.nowMs()
      while (tried.size < ATTEMPTS_MAX) {
        const holder = fitting.some(mayCatchUp) ? await this.#wait(pick, sinceMs) : pick()
        if (holder === undefined) break
        tried.add(holder.link)
        metrics.reroutedRequests.add(1)
        caller.explain?.('referred calls that need more data than that replica stores')
        const attempt = attempts.begin({ body, needs, caller, untilMs }, { holder, head }, 'unhedged')
        const outcome = await attempt.outcome
        attempts.end(attempt, outcome)
        if (outcome.kind === 'response') return { response: outcome.response, from: holder.link }
        if (outcome.kind === 'late' || outcome.kind === 'silent' || caller.signal.aborted) break
        if (!isOverload(outcome)) continue
        await this.#pause()
        tried.delete(holder.link)
      }
      return 'unreachable'
    }
  }
}

function isReferred({ kind }: ResponseItem): boolean {
  return kind === 'forward'
}

/** Returns true if a call requested a block that is announced but not served yet. */
function needsLaterHead(response: RpcResponse): boolean {
  return response.items.some((item) => item.kind === 'retry')
}

function mayHaveRun({ kind }: Outcome): boolean {
  return kind === 'lost' || kind === 'silent'
}

function isOverload(outcome: Outcome): boolean {
  return outcome.kind === 'rejected' && outcome.reason === 'overloaded'
}
