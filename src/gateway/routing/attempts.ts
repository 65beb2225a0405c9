/**
 * Request attempts with hedging: sends a request body to a replica, and tracks that replica's load and
 * circuit breaker. A replica has one connection, or *stream*, for each RPC thread, and a `Holder` is a stream
 * that has the served head.
 *
 * A *light* read, which touches one block or account, is also sent to a second replica at the same head if it
 * takes too long, and the first response wins (Dean and Barroso, "The Tail at Scale", 2013). This *hedge* is
 * further delayed by the round trip to the first or the second replica, whichever is longer. Distance alone
 * then does not make a read count as slow, and a read is not sent far while the first replica may still
 * respond sooner. All other requests are *heavy*, and these two classes are the *lanes*.
 *
 * Hedges have a budget, so that they do not double the load of a cluster that is slow everywhere.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { discard } from '#cluster/link/codec/response.ts'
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
/**
 * The credit that a hedge costs. Each light read earns `HEDGED_PERCENT_MAX`, so 100 / 5 = 20 reads pay for
 * one hedge.
 */
const HEDGE_COST = 100
const CREDIT_MAX = 100 * HEDGE_COST
const LATE: Outcome = { kind: 'late' }

export interface ReplicaRequest {
  readonly body: Uint8Array
  readonly needs: Requirements
  readonly caller: Caller
  readonly untilMs: number
}

export interface Attempt {
  readonly head: HeadContext
  readonly request: ReplicaRequest
  /** The replica stream that `outcome` comes from. It changes when a hedge wins. */
  holder: Holder
  readonly outcome: Outcome | Promise<Outcome>
  /** A hedged request in flight. If this attempt fails, it must be ended too. */
  hedge: Hedge | undefined
  /** Set while a hedge is delayed because of the distance to a replica. */
  hedgeTimer: Timer | undefined
  readonly sentMs: number
  /** The load of the first replica when the request was sent. */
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
  /** The remaining budget for hedges. */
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

    // Do not send the request if its deadline has passed, as it may have after a pause of the process.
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

  /**
   * Ends an attempt: updates the replica's load, service time and circuit breaker, and cancels a hedge that has
   * lost.
   */
  end({ holder, request, hedge, hedgeTimer, sentMs, load }: Attempt, outcome: Outcome): void {
    const { lane } = request.needs
    hedgeTimer?.cancel()
    if (lane === 'heavy') holder.heavy--

    if (outcome.kind !== 'response') {
      const reason = outcome.kind === 'rejected' ? outcome.reason : outcome.kind
      request.caller.explain?.(`${holder.link.member.name}: ${reason}`)
      if (reason === 'failed' || reason === 'silent') this.#recordFailure(holder)
      return
    }

    // Take no sample of the service time if the hedge has won, because `sentMs` and `load` are the first replica's.
    const hasHedgeWon = holder === hedge?.attempt.holder
    if (!hasHedgeWon) observeResponse(holder, lane, { load, tookMs: this.#deps.clock.nowMs() - sentMs })
    hedge?.cancel(outcome)

    if (request.caller.explain && outcome.response.items.some(({ isPortable }) => isPortable))
      request.caller.explain("portable call: run without trusted rules, on the node's confirmations")
    holder.breaker.succeeded()
  }

  /** Returns an attempt's response. If it is streamed, another replica continues it should this one fail. */
  resumable(attempt: Attempt, response: RpcResponse): RpcResponse {
    const item = response.items[0]
    const { checksum } = this.#deps
    if (item?.kind !== 'streamed' || checksum === undefined) return response

    // Copy the body, because its buffer may be reused once the response has begun.
    const request = { ...attempt.request, body: new Uint8Array(attempt.request.body) }
    const reopen = (signal: AbortSignal) => this.#reopen({ ...attempt, request }, signal)
    return { ...response, items: [{ ...item, stream: new ResumedStream(item.stream, { reopen, checksum }) }] }
  }

  /** Repeats a request at another replica, and returns its streamed response, or undefined if there is none. */
  async #reopen(
    { request, head, holder: failed, sentMs }: Attempt,
    signal: AbortSignal,
  ): Promise<ByteStream | undefined> {
    const holder = this.#balancer.pick(request.needs, (link) => isApart(link, failed.link))
    if (holder === undefined) return undefined

    const { callerKey, traceparent, isShared } = request.caller
    const caller = { signal, callerKey, traceparent, isShared }
    // Give the request its full timeout again, because a deadline applies only to the start of a response.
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

  /** Hedges a slow attempt: at once if the replicas are near, and otherwise after the longer round trip. */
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

  /** Sends a slow request to a second replica, and passes that replica's response to `end` if it arrives first. */
  #hedge(first: Attempt, end: (outcome: Outcome) => void): void {
    const { request, head, holder: slow } = first
    if (this.#credit < HEDGE_COST) return
    const holder = this.#balancer.pick(request.needs, (link) => isApart(link, slow.link))
    if (holder === undefined) return

    this.#credit -= HEDGE_COST
    this.#deps.metrics.hedgedRequests.add(1)
    const { callerKey, traceparent, explain, isShared } = request.caller
    explain?.(`${slow.link.member.name}: slow`)

    const cancelled = new AbortController()
    const caller = { signal: cancelled.signal, callerKey, traceparent, explain, isShared }
    const attempt = this.begin({ ...request, caller }, { holder, head }, 'unhedged')
    const cancel = (taken: Outcome): void => {
      cancelled.abort()
      void Promise.resolve(attempt.outcome).then((outcome) => {
        // An unused stream would go on counting as a request in flight on the link.
        if (outcome !== taken && outcome.kind === 'response') discard(outcome.response)
      })
    }
    first.hedge = { attempt, cancel }

    // The hedge wins only if it responds first and has served every call, without asking the gateway to
    // forward or retry one. A win counts as a failure of the slow replica.
    void Promise.race([Promise.resolve(first.outcome).then(() => undefined), attempt.outcome]).then(
      (hedged) => {
        if (hedged?.kind !== 'response') return
        if (hedged.response.items.some(({ kind }) => kind === 'forward' || kind === 'retry')) return

        this.#recordFailure(slow)
        first.holder = holder
        end(hedged)
      },
    )
  }

  #recordFailure({ breaker, link }: Holder): void {
    const { clock, metrics, log } = this.#deps
    if (!breaker.failed(clock.nowMs())) return

    metrics.circuitBreakerTrips.add(1, { target: 'replica' })
    log?.warn('circuit breaker opened: replica is failing or slow and receives only probes', {
      address: link.address,
    })
  }

  /** Describes the choice of a replica, for the `X-Drover-Explain` header. */
  #describe(holder: Holder, { part, lane }: Requirements): string {
    const able = this.#balancer.holding(part)
    const open = able.filter(({ breaker }) => breaker.isOpen).length
    const { member, roundTrip, isLocal } = holder.link
    const nearer = able.filter(({ link }) => isFarther(roundTrip, link.roundTrip)).length

    const choice = `holders ${able.length}, nearer ${nearer}, open breakers ${open}, load ${loadOf(holder, lane)}`
    const distance = isLocal ? 'in this thread' : `round trip ${distanceMs(roundTrip).toFixed(1)} ms`
    return `sent to ${member.name} (needs ${part}, ${lane}, ${choice}, ${distance})`
  }
}

/** Returns true for streams of different replicas. A link's `group` is its replica's main address. */
function isApart(one: Link, other: Link): boolean {
  return one.group !== other.group
}
