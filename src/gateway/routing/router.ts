/**
 * Request router: binds a body of calls to one served head, and sends it to a replica that has that head and
 * the required data.
 *
 * After a failure, another replica is tried. If none has the head, the request waits (wait-policy.ts), and an
 * execution client may stand in. A request during which two replicas went silent may have caused that, so it is sent
 * to no third one, unless the network turns out to be the cause. If a reorg removes the head, the body is rebound to
 * the new one. A busy replica has not failed: the request is offered again until its deadline.
 */
import { anySignal } from '#lib/abort.ts'
import { CODE } from '#rpc/errors.ts'
import { RETRY_REASONS } from '#rpc/retry-reasons.ts'
import { isStalled, isWithin, WaitPolicy } from './wait-policy.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { RpcResponse, ResponseItem } from '#rpc/response.ts'
import { Backoff } from '#lib/backoff.ts'
import { STATUS_INTERVAL_MS } from '#link/codec/link.ts'
import { BUSY_BACKOFF } from '#link/limits.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { STAND_IN_DELAY_MS } from '#gateway/head/feed-view.ts'
import { feedOf, type Links } from './links.ts'
import { type Attempt, type AttemptDeps, Attempts, type ReplicaRequest } from './attempts.ts'
import { Balancer, type Holder } from './balancer.ts'
import { BLOCK_READS, type Requirements } from './requirements.ts'
import { type ReplicaResponse, type QueryMatchingReplica, referCalls, storesMore } from './referral.ts'
import type { Link } from '#link/client.ts'
import type { Caller, Outcome } from '#link/requests.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { FAILED_ATTEMPT_LABELS } from '#gateway/metrics.ts'

/** The shortest wait for a head, a block or a replica. A longer one is reconsidered at this interval. */
export const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Maximum attempts for one request, across all heads that it is bound to. */
const ATTEMPTS_MAX = 16
/** Replicas that may stop responding during one request. It is then retried only on those, once each. */
const UNRESPONSIVE_REPLICAS_MAX = 2
const ANNOUNCED_BLOCK = new RegExp(`${RETRY_REASONS.block_not_applied.message} \\(block (\\d+)`)
const TIMED_OUT = JSON.stringify({ code: CODE.timeout, message: 'request timed out' })

/** A referral does not wait for a replica that lags by more blocks than this. */
const NEAR_BLOCKS = 2
const NONE: readonly Link[] = []
const NO_SILENCES: readonly Silence[] = []

interface Routed {
  readonly kind: 'response'
  readonly response: RpcResponse
  readonly head: HeadContext
  /** See `ReplicaResponse`. Undefined if an execution client stood in. */
  readonly from: Link | undefined
  /** Set if an execution client or an upstream stood in. */
  readonly forwarded?: true | 'upstream'
  readonly isCached?: true
}

export type RouteResult =
  | Routed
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
  /** Set if no execution client may stand in. */
  readonly replicasOnly?: true | undefined
}

export interface Router {
  /** Serves the body from replicas at a single head whose number is at least `minBlock`. */
  route(body: Uint8Array, limits: RouteOptions): Promise<RouteResult>
  /** Returns the head of the last read lease, if requests cannot be bound because that lease has ended. */
  expiredLease(): HeadContext | undefined
  /** Returns the head that `route` would bind to now, or undefined if it would wait. */
  boundNow(limits: Pick<RouteOptions, 'minBlock' | 'caller'>): HeadContext | undefined
  /**
   * Resolves to the served head once it is at least `minBlock`, or to undefined if none is expected by `untilMs`.
   * It waits briefly even if that time has passed.
   */
  head(minBlock: number, caller: Caller, untilMs: number): Promise<HeadContext | undefined>
}

interface Chosen {
  readonly head: HeadContext
  readonly holder: Holder
}

interface Silence {
  readonly link: Link
  /** The status that preceded it. */
  readonly last: ReturnType<Link['lastStatus']>
}

/** Serves bodies while no replica can (forward/stand-in.ts). */
interface StandIn {
  isAvailable(): boolean
  leftForMs(head: HeadContext): number | undefined
  serve(
    body: Uint8Array,
    head: HeadContext,
    limits: Pick<RouteOptions, 'untilMs' | 'caller'>,
  ): Promise<Required<Pick<Routed, 'response' | 'forwarded'>>>
}

interface Deps extends AttemptDeps {
  readonly head: HeadView
  readonly links: Links
  readonly standIn?: () => StandIn
}

export function createRouter(deps: Deps): Router {
  const { head, clock } = deps
  const balancer = new Balancer(deps)
  const policy = new WaitPolicy({ ...deps, balancer })
  const all = { ...deps, balancer, policy, attempts: new Attempts(balancer, deps) }

  return {
    expiredLease: () => (head.bind(clock.nowMs(), 0) === undefined ? head.served() : undefined),
    boundNow: ({ minBlock, caller }) => head.bind(clock.nowMs(), minBlock, caller.burst),
    async head(minBlock, caller, untilMs) {
      const startMs = clock.nowMs()
      const bind = (): HeadContext | undefined => head.bind(startMs, minBlock, caller.burst)
      let bound = bind() ?? (await head.wait(bind, startMs + WAIT_MS, caller.signal))
      while (!bound && clock.nowMs() < untilMs && !caller.signal.aborted && policy.expectsHead(minBlock))
        bound = await head.wait(bind, Math.min(untilMs, clock.nowMs() + WAIT_MS), caller.signal)
      return bound
    },
    route: (body, limits) => new RoutingTask(body, limits, all).run(),
  }
}

type RoutingTaskDeps = Deps & {
  readonly balancer: Balancer
  readonly attempts: Attempts
  readonly policy: WaitPolicy
}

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
  /** Each time that a stream fell silent while it had this request. */
  #silences = NO_SILENCES
  /** The replica that was last found silent. Its other streams are probably about to be. */
  #silentGroup: string | undefined
  /** Set if a holder has left the bound head, so that another one will be served. */
  #isHeadLeft = false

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
    const { attempts } = this.#deps
    let attempt: Attempt | undefined
    for (let count = 0; count < ATTEMPTS_MAX; count++) {
      if (attempt === undefined) {
        let chosen =
          this.#choose() ??
          (await (this.#busy === NONE ? this.#waitForReplica(() => this.#choose()) : this.#waitWhileBusy()))
        if (!chosen) break
        if ('response' in chosen) return chosen
        const nearerMs = count === 0 ? this.#expectsNearerUntilMs(chosen) : undefined
        if (nearerMs !== undefined) chosen = await this.#waitForNearer(chosen, nearerMs)
        attempt = attempts.begin(this, chosen, this.#limits.repeatable && count === 0 ? 'hedged' : 'unhedged')
      }
      const outcome = await attempt.outcome
      attempts.end(attempt, outcome)
      // After these outcomes, another attempt needs a later head than the one that the burst is bound to.
      if (outcome.kind === 'notHeld' || outcome.kind === 'response') this.#burst = undefined
      if (outcome.kind !== 'response') {
        if (!this.#shouldRetry(attempt, outcome)) break
        // These are repeated until the deadline. Only the first counts, so that no later one is hedged.
        if ((isOverload(outcome) || outcome.kind === 'notHeld') && count > 0) count--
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
      const again = await this.#waitToRepeat(routed)
      if (again !== true) return again ?? this.#unfinished(routed)
      attempt = undefined
    }
    this.caller.explain?.(`no replica with ${this.needs.part} responded at the served head`)
    return { kind: this.#failure }
  }

  #bind(): HeadContext | undefined {
    return this.#deps.head.bind(this.#startMs, this.#limits.minBlock, this.#burst)
  }

  #choose(): Chosen | undefined {
    const at = this.#bind()
    if (at === undefined) return undefined
    // After the head has moved, replicas that failed at the old head may be tried again.
    if (at.position !== this.#position) [this.#tried, this.#isHeadLeft] = [NONE, false]
    this.#position = at.position
    const tried = this.#tried
    const { avoided } = this.#limits
    const holder = (avoided && this.#pickExcept([...tried, ...avoided])) ?? this.#pickExcept(tried)
    return holder && { head: at, holder }
  }

  #pickExcept(links: readonly Link[]): Holder | undefined {
    const { balancer } = this.#deps
    if (this.#isSuspect())
      return balancer.pick(
        this.needs,
        (link) => this.#silences.some((one) => one.link.address === link.address) && !links.includes(link),
      )
    const group = this.#silentGroup
    const apart = group && balancer.pick(this.needs, (link) => link.group !== group && !links.includes(link))
    if (apart) return apart
    return balancer.pick(this.needs, links === NONE ? undefined : (link) => !links.includes(link))
  }

  #expectsNearerUntilMs({ holder, head }: Chosen): number | undefined {
    return this.#deps.policy.expectsNearerUntilMs(holder.link, head, this.needs.part)
  }

  async #waitForNearer(far: Chosen, untilMs: number): Promise<Chosen> {
    this.caller.explain?.('waited for a nearer replica to reach the new head')
    const isOver = () => this.#expectsNearerUntilMs(far) === undefined || undefined
    await this.#deps.head.wait(isOver, Math.min(untilMs, this.untilMs), this.caller.signal)
    return this.#choose() ?? far
  }

  #isSuspect(): boolean {
    return this.#mayHaveStalled(UNRESPONSIVE_REPLICAS_MAX)
  }

  #mayHaveStalled(times: number): boolean {
    return this.#silences.length >= times && this.#silences.filter(mayBeStall).length >= times
  }

  #wait<T>(ready: () => T | undefined, sinceMs = this.#deps.clock.nowMs()): Promise<T | undefined> {
    return this.#deps.head.wait(ready, Math.min(this.untilMs, sinceMs + WAIT_MS), this.caller.signal)
  }

  /** Chooses again after a pause, among the holders that were busy too. */
  async #waitWhileBusy(): Promise<Chosen | Routed | undefined> {
    await this.#pause()
    this.#tried = this.#tried.filter((link) => !this.#busy.includes(link))
    this.#busy = NONE
    return this.#waitForReplica(() => this.#choose())
  }

  #pause(): Promise<void> {
    const { clock } = this.#deps
    const delayMs = (this.#backoff ??= new Backoff(BUSY_BACKOFF)).nextMs()
    return clock.sleep(Math.max(0, Math.min(delayMs, this.untilMs - clock.nowMs())))
  }

  #isOver(): boolean {
    return this.#deps.clock.nowMs() >= this.untilMs || this.caller.signal.aborted
  }

  /** Waits until `ready` returns a value, unless an execution client serves the body in the meantime. */
  async #waitForReplica<T>(ready: () => T | undefined): Promise<T | Routed | undefined> {
    const { policy, clock } = this.#deps
    const { part } = this.needs
    // All requests of a silent replica are abandoned at once, and the policy must count them before it decides.
    if (this.#silentGroup !== undefined) await clock.sleep(0)
    let stoodIn: Routed | undefined
    for (let hasWaited = false; ; hasWaited = true) {
      const isOutdated = stoodIn === undefined || stoodIn.head.position !== this.#bind()?.position
      if (isOutdated && policy.needsStandIn(part)) stoodIn = (await this.#standIn()) ?? stoodIn
      if (stoodIn !== undefined && !needsLaterHead(stoodIn.response)) return stoodIn
      if (this.#isOver()) {
        this.#failure = 'late'
        return stoodIn && this.#unfinished(stoodIn)
      }
      const isExpected =
        this.#bind() === undefined
          ? policy.expectsHead(this.#limits.minBlock)
          : this.#isHeadLeft ||
            this.#isSuspect() ||
            policy.expectsReplica(part) ||
            this.#followsReorg(stoodIn)
      if (hasWaited && !isExpected) return ready() ?? stoodIn
      // The first wait of an outage ends at the same time for all requests, when a stand-in is due.
      const absentMs = policy.absentMs(part) ?? 0
      const found = await this.#wait(
        ready,
        clock.nowMs() - (isExpected && absentMs < STAND_IN_DELAY_MS ? absentMs : 0),
      )
      if (found !== undefined) return found
      // A replica that still reports the head may have it again, and the next block may be far off.
      if (this.#isHeadLeft && !this.#isOver()) this.#tried = NONE
    }
  }

  /** Returns true if the execution clients have just left the head of a stand-in, so that another will be served. */
  #followsReorg(stoodIn: Routed | undefined): boolean {
    const leftMs = stoodIn && this.#deps.standIn?.().leftForMs(stoodIn.head)
    return leftMs !== undefined && leftMs < gatewayLimits.outageWaitMaxMs.value
  }

  /** Has an execution client serve the body. Returns undefined if none may, or as soon as a replica is back. */
  async #standIn(): Promise<Routed | undefined> {
    const { head, policy } = this.#deps
    const standIn = this.#limits.replicasOnly ? undefined : this.#deps.standIn?.()
    const at = standIn?.isAvailable() ? this.#bind() : undefined
    if (standIn === undefined || at === undefined) return undefined
    const { untilMs, needs } = this
    const { client, explain, traceparent, isShared } = this.caller
    explain?.(`no replica with ${needs.part} has the served head: an execution client stood in`)
    const over = new AbortController()
    const signal = anySignal(this.caller.signal, over.signal)
    const isBack = () => policy.absentMs(needs.part) === undefined || undefined
    void head.wait(isBack, untilMs, signal).then((found) => found && over.abort())
    try {
      const caller = { signal, client, explain, traceparent, isShared }
      const served = await standIn.serve(this.body, at, { untilMs, caller })
      return signal.aborted ? undefined : { kind: 'response', head: at, from: undefined, ...served }
    } finally {
      over.abort()
    }
  }

  /**
   * Waits for whatever a replica lacked for its `retry` items. Returns true if the body should be sent again, or
   * the response of a stand-in.
   */
  async #waitToRepeat({
    response,
    head: at,
    from,
  }: Routed & ReplicaResponse): Promise<true | Routed | undefined> {
    const { head, policy } = this.#deps
    const { part } = this.needs
    const errors = response.items.flatMap((item) => (item.kind === 'retry' ? item.json : []))
    const wanted = Math.max(0, ...errors.map((json) => Number(ANNOUNCED_BLOCK.exec(json)?.[1] ?? 0)))
    if (wanted === 0 && policy.absentMs(part) !== undefined)
      return this.#waitForReplica(() => policy.absentMs(part) === undefined || undefined)
    const isSwitching = errors.some((json) => json.includes(RETRY_REASONS.reorg.message))
    const hasChanged = (): true | undefined => {
      const served = head.served() ?? at
      const isLater = served.position > at.position && served.head.number >= wanted
      return isLater || !head.holders().includes(from.address) || undefined
    }
    let again = await this.#wait(hasChanged, this.#startMs)
    while (!again && !this.#isOver() && (isSwitching || (wanted > 0 && policy.exists(wanted))))
      again = await this.#wait(hasChanged)
    return again
  }

  /** Returns a response with `retry` items. At the deadline, they become geth's timeout error. */
  #unfinished(routed: Routed): Routed {
    if (!this.#isOver()) return routed
    const items = routed.response.items.map((item): ResponseItem => {
      if (item.kind !== 'retry') return item
      return {
        kind: 'responded',
        json: `${item.json.slice(0, item.json.lastIndexOf('"error":{'))}"error":${TIMED_OUT}}`,
      }
    })
    return { ...routed, response: { ...routed.response, items } }
  }

  /** Records a failed attempt, and returns whether to retry. */
  #shouldRetry({ holder, hedge, sentMs }: Attempt, outcome: Exclude<Outcome, { kind: 'response' }>): boolean {
    const { metrics, policy } = this.#deps
    if (outcome.kind === 'silent') policy.noteUnanswered()
    if (outcome.kind === 'late' || this.caller.signal.aborted) {
      hedge?.cancel(outcome)
      this.#failure = 'late'
      return false
    }
    // A silent replica is no holder until it reports again, and then deserves another attempt.
    if (outcome.kind === 'silent') this.#noteSilence(holder.link, sentMs)
    else this.#tried = [...this.#tried, holder.link]
    this.#isHeadLeft ||= outcome.kind === 'notHeld'
    if (isOverload(outcome)) this.#busy = [...this.#busy, holder.link]
    metrics.attemptsFailed.add(1, FAILED_ATTEMPT_LABELS[outcome.kind])
    if (this.#mayHaveStalled(2 * UNRESPONSIVE_REPLICAS_MAX)) {
      metrics.poisonRequests.add(1)
      return false
    }
    return this.#limits.repeatable || !mayHaveRun(outcome)
  }

  /** A request cannot have caused a silence that began before it was sent. */
  #noteSilence(link: Link, sentMs: number): void {
    this.#silentGroup = link.group
    const last = link.lastStatus()
    const silentMs = sentMs - (last?.atMs ?? sentMs)
    if (silentMs <= 2 * STATUS_INTERVAL_MS) this.#silences = [...this.#silences, { link, last }]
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
    const mayCatchUp = (link: Link): boolean => !tried.has(link) && isWithin(NEAR_BLOCKS, link, head, clock)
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
      return fitting.some((link) => isStalled(link, clock) && storesMore(link, from))
        ? 'stalled'
        : 'unreachable'
    }
  }
}

/**
 * Returns false once the network is known to have caused a silence: the host is unreachable, or the replica is back
 * and has not stalled. A request can cause neither.
 */
function mayBeStall({ link, last }: Silence): boolean {
  const now = link.lastStatus()
  return !link.wasUnreachable() && (now === last || stallsOf(now) !== stallsOf(last))
}

function stallsOf(last: Silence['last']): number | undefined {
  return last?.status.kind === 'status' ? last.status.stalls : undefined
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
