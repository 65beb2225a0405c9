/**
 * Request attempts with hedging: sends a body to a replica, and tracks its load and its circuit breaker. A
 * light read that takes too long is also sent to a second replica at the same head, and the first response
 * wins (Dean and Barroso, "The Tail at Scale", 2013). A read is not slow because of distance, and is not
 * worth sending far while the first replica may still respond sooner, so the longer of the two round trips is
 * added to the delay. Hedges have a budget, so that they do not double the load of a cluster that is slow
 * everywhere.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Caller, Outcome } from '#cluster/link/requests.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Link } from '#cluster/link/client.ts'
import { distanceMs, isFarther, SAME_DISTANCE_MS } from '#cluster/net/distance.ts'
import { type Balancer, type Holder, loadOf, observeResponse } from './balancer.ts'
import type { Requirements } from './requirements.ts'
import { type ResumeDeps, ResumedStream } from './resumed-stream.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'

/** Share of light reads that may be hedged, after a burst of 100. */
const HEDGED_PERCENT_MAX = 5
/** Largest request body that is hedged. */
const HEDGED_BYTES_MAX = 4_096
const HEDGE_PRICE = 100
const CREDIT_MAX = 100 * HEDGE_PRICE

export interface ReplicaRequest {
  readonly body: Uint8Array
  readonly needs: Requirements
  readonly caller: Caller
  readonly untilMs: number
}

export interface Attempt {
  readonly head: HeadContext
  readonly request: ReplicaRequest
  /** The holder that `outcome` comes from. It changes when a hedge wins. */
  holder: Holder
  readonly outcome: Promise<Outcome>
  /** A hedged request in flight. If this attempt fails, it must be ended too. */
  hedge: Hedge | undefined
  /** Set while a hedge is put off because of distance. */
  hedgeTimer: Timer | undefined
  readonly sentMs: number
  /** The load that the request found at its first holder. */
  readonly load: number
}

interface Hedge {
  readonly attempt: Attempt
  /**
   * Cancels the hedge.
   *
   * @param taken the outcome that the caller receives
   */
  readonly cancel: (taken: Outcome) => void
}

export interface AttemptDeps {
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly log?: Logger
  readonly checksum?: ResumeDeps['checksum'] | undefined
}

export class Attempts {
  readonly #balancer: Balancer
  readonly #deps: AttemptDeps
  #credit = CREDIT_MAX

  constructor(balancer: Balancer, deps: AttemptDeps) {
    this.#balancer = balancer
    this.#deps = deps
  }

  /** Starts an attempt. Its outcome must be passed to `end`. */
  begin(
    request: ReplicaRequest,
    { holder, head }: Pick<Attempt, 'holder' | 'head'>,
    how: 'hedged' | 'unhedged',
  ): Attempt {
    const { body, needs, caller, untilMs } = request
    caller.explain?.(this.#describe(holder, needs))
    const sentMs = this.#deps.clock.nowMs()
    const load = loadOf(holder, needs.lane)
    const deadlineMs = untilMs - sentMs
    const isHedged = how === 'hedged' && needs.lane === 'light' && body.length <= HEDGED_BYTES_MAX
    if (isHedged && this.#credit < CREDIT_MAX) this.#credit += HEDGED_PERCENT_MAX
    if (needs.lane === 'heavy') holder.heavy++
    const onSlow = isHedged ? (end: (outcome: Outcome) => void) => this.#onSlow(attempt, end) : undefined
    // After a pause of the process, the request's deadline may have passed long ago.
    const outcome = deadlineMs > 0 ? holder.link.request({ head, body, deadlineMs, onSlow }, caller) : LATE
    const attempt: Attempt = {
      head,
      request,
      holder,
      outcome,
      hedge: undefined,
      hedgeTimer: undefined,
      sentMs,
      load,
    }
    return attempt
  }

  end({ holder, request, hedge, hedgeTimer, sentMs, load }: Attempt, outcome: Outcome): void {
    const { lane } = request.needs
    hedgeTimer?.cancel()
    if (lane === 'heavy') holder.heavy--
    if (outcome.kind === 'response') {
      if (holder !== hedge?.attempt.holder)
        observeResponse(holder, lane, { load, tookMs: this.#deps.clock.nowMs() - sentMs })
      hedge?.cancel(outcome)
      if (request.caller.explain && outcome.response.items.some(({ isPortable }) => isPortable))
        request.caller.explain("portable call: run without trusted rules, on the node's confirmations")
      return holder.breaker.succeeded()
    }
    const reason = outcome.kind === 'rejected' ? outcome.reason : outcome.kind
    request.caller.explain?.(`${holder.link.member.name}: ${reason}`)
    if (reason === 'failed' || reason === 'silent') this.#recordFailure(holder)
  }

  /** Returns an attempt's response. If it is streamed, another replica continues it should this one fail. */
  resumable(attempt: Attempt, response: RpcResponse): RpcResponse {
    const item = response.items[0]
    const { checksum } = this.#deps
    if (item?.kind !== 'streamed' || checksum === undefined) return response
    // The body's buffer may be reused once the response has begun.
    const request = { ...attempt.request, body: new Uint8Array(attempt.request.body) }
    const reopen = (signal: AbortSignal) => this.#reopen({ ...attempt, request }, signal)
    return { ...response, items: [{ ...item, stream: new ResumedStream(item.stream, { reopen, checksum }) }] }
  }

  async #reopen(
    { request, head, holder: failed, sentMs }: Attempt,
    signal: AbortSignal,
  ): Promise<ByteStream | undefined> {
    const holder = this.#balancer.pick(request.needs, (link) => isApart(link, failed.link))
    if (holder === undefined) return undefined
    const { callerKey, traceparent, isShared } = request.caller
    const caller = { signal, callerKey, traceparent, isShared }
    // The deadline applies to the start of a response, so it begins anew.
    const untilMs = this.#deps.clock.nowMs() + request.untilMs - sentMs
    const attempt = this.begin({ ...request, caller, untilMs }, { holder, head }, 'unhedged')
    const outcome = await attempt.outcome
    this.end(attempt, outcome)
    if (outcome.kind !== 'response') return undefined
    const [item] = outcome.response.items
    if (item?.kind === 'streamed') return item.stream
    outcome.response.free?.()
    return undefined
  }

  #onSlow(first: Attempt, end: (outcome: Outcome) => void): void {
    const { link } = first.holder
    const others = this.#balancer
      .holding(first.request.needs.part)
      .filter((other) => isApart(other.link, link))
    const nearestMs = Math.min(...others.map((other) => distanceMs(other.link.roundTrip)))
    const delayMs = Math.max(distanceMs(link.roundTrip), others.length > 0 ? nearestMs : 0)
    if (delayMs <= SAME_DISTANCE_MS) this.#hedge(first, end)
    else first.hedgeTimer = this.#deps.clock.after(delayMs, () => this.#hedge(first, end))
  }

  #hedge(first: Attempt, end: (outcome: Outcome) => void): void {
    const { request, head, holder: slow } = first
    if (this.#credit < HEDGE_PRICE) return
    const holder = this.#balancer.pick(request.needs, (link) => isApart(link, slow.link))
    if (holder === undefined) return
    this.#credit -= HEDGE_PRICE
    this.#deps.metrics.hedgedRequests.add(1)
    const { callerKey, traceparent, explain, isShared } = request.caller
    explain?.(`${slow.link.member.name}: slow`)
    const over = new AbortController()
    const caller = { signal: over.signal, callerKey, traceparent, explain, isShared }
    const attempt = this.begin({ ...request, caller }, { holder, head }, 'unhedged')
    const cancel = (taken: Outcome): void => {
      over.abort()
      void attempt.outcome.then((outcome) => outcome === taken || discard(outcome))
    }
    first.hedge = { attempt, cancel }
    void Promise.race([first.outcome.then(() => undefined), attempt.outcome]).then((won) => {
      if (
        won?.kind !== 'response' ||
        won.response.items.some(({ kind }) => kind === 'forward' || kind === 'retry')
      )
        return
      this.#recordFailure(slow)
      first.holder = holder
      end(won)
    })
  }

  #recordFailure({ breaker, link }: Holder): void {
    const { clock, metrics, log } = this.#deps
    if (!breaker.failed(clock.nowMs())) return
    metrics.circuitBreakerTrips.add(1, { target: 'replica' })
    log?.warn('circuit breaker opened: replica is failing or slow and receives only probes', {
      address: link.address,
    })
  }

  #describe(holder: Holder, { part, lane }: Requirements): string {
    const able = this.#balancer.holding(part)
    const open = able.filter(({ breaker }) => breaker.isOpen).length
    const { member, roundTrip } = holder.link
    const nearer = able.filter(({ link }) => isFarther(roundTrip, link.roundTrip)).length
    const choice = `holders ${able.length}, nearer ${nearer}, open breakers ${open}, load ${loadOf(holder, lane)}`
    const distance = `round trip ${distanceMs(roundTrip).toFixed(1)} ms`
    return `sent to ${member.name} (needs ${part}, ${lane}, ${choice}, ${distance})`
  }
}

/** Returns true for streams of different replicas. */
function isApart(one: Link, other: Link): boolean {
  return one.group !== other.group
}

/** Cancels an unused streamed response, which would otherwise keep its slot on the link. */
function discard(outcome: Outcome): void {
  const item = outcome.kind === 'response' ? outcome.response.items[0] : undefined
  if (item?.kind === 'streamed') item.stream.cancel()
}

const LATE: Promise<Outcome> = Promise.resolve({ kind: 'late' })
