/**
 * This gateway's read lease, which allows its workers to *bind* requests to the group's head, making that head their
 * `latest`. This file drives the lease's state machine (`head/leases/holder.ts`) and renews the lease in
 * time.
 *
 * A *term* is one gateway's time as the coordinator. Before it moves the group to another head, in a *head
 * switch*, the coordinator recalls all leases with a `close` message. Rule numbers refer to
 * `head/leases/README.md`.
 */
import type { Clock } from '#base/io/clock.ts'
import {
  requestLease,
  bind,
  ceilingOf,
  createHolder,
  releaseLeases,
  stepHolder,
} from '#gateway/head/leases/holder.ts'
import {
  compareRounds,
  type GroupHead,
  type Round,
  type ToCoordinator,
  type ToHolder,
} from '#gateway/head/leases/messages.ts'
import type { SharedLease } from '#gateway/head/head-state.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { LeaseTimings } from './options.ts'

/** A wall clock jump of this size may mean that the machine, and its monotonic clock, was suspended. */
const JUMP_MS = 50

/** Returns true if the wall clock's lead over the monotonic clock has grown so much that a lease cannot be trusted. */
export function hasClockJumped(aheadBeforeMs: number, aheadMs: number): boolean {
  return aheadMs > aheadBeforeMs + JUMP_MS
}

export interface ReadLeaseDeps {
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly times: () => LeaseTimings
  readonly send: (message: ToCoordinator) => void
  /** Publishes the lease to the workers. It is called after each change, before any reply is sent (W2). */
  readonly publish: () => void
  /** Called after a suspected suspend, when deadlines on the monotonic clock can no longer be trusted. */
  readonly suspended: () => void
}

export class ReadLease {
  /**
   * True if the newest lease had no duration, and so covers only the requests that arrived before it was
   * requested. A gateway gets such leases after it has repeatedly delayed head switches (C7).
   */
  isZeroLength = false

  readonly #holder = createHolder()
  readonly #deps: ReadLeaseDeps

  #requestedMs = -Infinity
  #isRequesting = false
  /** When the `close` message of the current head switch arrived. */
  #closedMs: number | undefined
  /** How far the wall clock was ahead of the monotonic clock at the last check. */
  #wallAheadMs: number
  #hasLeft = false

  constructor(deps: ReadLeaseDeps) {
    this.#deps = deps
    this.#wallAheadMs = deps.clock.wallMs() - deps.clock.nowMs()
  }

  /** Returns the head of the newest lease, even if that lease has expired. */
  head(): GroupHead | undefined {
    return this.#holder.head
  }

  /** Returns the limits of the lease, for the workers. */
  shared(): SharedLease {
    const { untilMs } = this.#holder
    return { untilMs: untilMs === -Infinity ? null : untilMs, wallAheadMs: Math.round(this.#wallAheadMs) }
  }

  /**
   * Requests a lease, unless the current one covers a request that arrived at this time. Requests that arrive while
   * a lease request is outstanding share the next one.
   */
  requestFor(arrivedMs: number): void {
    if (this.heldAt(arrivedMs) === undefined && !this.#isRequesting) this.request()
  }

  /** Returns the leased head if the lease lasted until after `atMs`, which may have passed. */
  heldAt(atMs: number): GroupHead | undefined {
    this.checkClock()
    return bind(this.#holder, atMs)
  }

  /** Returns an upper bound for the heads that an ended term has leased, if one is known. See `ceilingOf`. */
  ceiling(votingSince: Round): GroupHead | undefined {
    return ceilingOf(this.#holder, votingSince)
  }

  /** Requests a lease, unless this gateway has left the group. */
  request(): void {
    if (!this.#hasLeft) this.#send(requestLease(this.#holder, this.#deps.clock.nowMs()))
  }

  /**
   * Addresses a coordinator that has just become reachable. A new coordinator needs each gateway's report of
   * the latest head that it has leased, so this gateway sends its own without waiting to be asked. In a known
   * term, it requests a lease.
   */
  contact(term: number): void {
    if (term > this.#holder.round.term) this.receive({ kind: 'requestReport', round: { term, step: 0 } })
    else this.request()
  }

  /** Handles a message from the coordinator, and returns whether it fulfilled a lease request. */
  receive(message: ToHolder): boolean {
    const { clock, metrics, publish } = this.#deps
    if (this.#hasLeft || compareRounds(message.round, this.#holder.round) < 0) return false

    this.checkClock()
    const nowMs = clock.nowMs()
    const reply = stepHolder(this.#holder, message, nowMs)
    publish()
    if (reply !== undefined) this.#send(reply)
    if (message.kind === 'close') this.#closedMs ??= nowMs

    // A lease with nonce 0 was not requested. It only announces the head.
    if (message.kind !== 'lease' || message.nonce === 0) return false

    // Keep waiting if a later request is outstanding. Otherwise each late lease would trigger another
    // request, and a backlog would never shrink.
    this.#isRequesting = message.nonce < this.#holder.nonce
    this.isZeroLength = message.forMs === 0
    if (this.isZeroLength) metrics.zeroLengthLeases.add(1)

    if (this.#closedMs !== undefined) metrics.headSwitchDuration.observe((nowMs - this.#closedMs) / 1_000)
    this.#closedMs = undefined
    return true
  }

  /** Renews the lease if that is due. */
  tick(): void {
    const { tickMs, renewMs } = this.#deps.times()
    const nowMs = this.#deps.clock.nowMs()
    this.checkClock()

    // Renew half a tick early, so that the renewal does not slip to the next tick. Repeat an outstanding
    // request after only half a tick if the lease is about to expire, because waiting calls need a lease that
    // was requested after they arrived.
    const isUrgent = this.#isRequesting && nowMs + renewMs >= this.#holder.untilMs
    if (nowMs >= this.#requestedMs + (isUrgent ? tickMs / 2 : renewMs - tickMs / 2)) this.request()
  }

  /**
   * Gives up the lease if the wall clock has jumped. This is a safety net, not a guarantee: the wall clock of
   * a resumed machine may be corrected late.
   */
  checkClock(): void {
    const { clock, publish, suspended } = this.#deps
    const aheadMs = clock.wallMs() - clock.nowMs()
    const hasJumped = hasClockJumped(this.#wallAheadMs, aheadMs)
    this.#wallAheadMs = aheadMs
    if (!hasJumped) return

    releaseLeases(this.#holder)
    publish()
    suspended()
  }

  /** Releases the lease permanently, so that no head switch waits for it. */
  leave(): void {
    this.#hasLeft = true
    releaseLeases(this.#holder)
    this.#deps.publish()
    this.#deps.send({ kind: 'leave' })
  }

  #send(message: ToCoordinator): void {
    this.#requestedMs = this.#deps.clock.nowMs()
    this.#isRequesting = true
    this.#deps.send(message)
  }
}
