/**
 * This gateway's read lease, which allows it to *bind* requests to the group's head, making that head their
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
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { LeaseTimings } from './options.ts'

/** A wall clock jump of this size may mean that the machine, and its monotonic clock, was suspended. */
const JUMP_MS = 50

export interface ReadLeaseDeps {
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly times: () => LeaseTimings
  readonly send: (message: ToCoordinator) => void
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
  #wallAheadMs = Infinity
  #hasLeft = false

  constructor(deps: ReadLeaseDeps) {
    this.#deps = deps
  }

  /** Returns the head of the newest lease, even if that lease has expired. */
  head(): GroupHead | undefined {
    return this.#holder.head
  }

  /**
   * Returns the leased head, or requests a lease and returns undefined. Requests that arrive in the meantime
   * share the next lease request.
   */
  bind(arrivedMs: number): GroupHead | undefined {
    // Check for a suspend first if the wall clock is further ahead of the monotonic one than it was at the
    // last check.
    if (this.#deps.clock.wallMs() - arrivedMs > this.#wallAheadMs + JUMP_MS) this.checkClock()

    const head = bind(this.#holder, arrivedMs)
    if (head !== undefined || this.#isRequesting) return head

    // Send the lease request in a microtask, so that it also covers the other requests of this event loop turn.
    this.#isRequesting = true
    void Promise.resolve().then(() => this.request())
    return undefined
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

  /** Returns true while a lease request is outstanding. */
  isRequesting(): boolean {
    return this.#isRequesting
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
    const { clock, metrics } = this.#deps
    if (this.#hasLeft || compareRounds(message.round, this.#holder.round) < 0) return false

    this.checkClock()
    const nowMs = clock.nowMs()
    const reply = stepHolder(this.#holder, message, nowMs)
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
    const { clock, suspended } = this.#deps
    const aheadMs = clock.wallMs() - clock.nowMs()
    const hasJumped = aheadMs > this.#wallAheadMs + JUMP_MS
    this.#wallAheadMs = aheadMs
    if (!hasJumped) return

    releaseLeases(this.#holder)
    suspended()
  }

  /** Releases the lease permanently, so that no head switch waits for it. */
  leave(): void {
    this.#hasLeft = true
    releaseLeases(this.#holder)
    this.#deps.send({ kind: 'leave' })
  }

  #send(message: ToCoordinator): void {
    this.#requestedMs = this.#deps.clock.nowMs()
    this.#isRequesting = true
    this.#deps.send(message)
  }
}
