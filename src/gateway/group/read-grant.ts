/** This gateway's read grant: it drives the holder's machine, asks in time, and notices a silent coordinator. */
import type { Clock } from '#io/clock.ts'
import { ask, bind, createHolder, renounce, stepHolder } from '#gateway/head/leases/holder.ts'
import {
  compareRounds,
  type FrontHead,
  type ToCoordinator,
  type ToHolder,
} from '#gateway/head/leases/messages.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { timesOf } from './options.ts'

/** A wall clock jump of this size may mean that the machine, and its monotonic clock, was suspended. */
const JUMP_MS = 50

export interface ReadGrantParts {
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly send: (message: ToCoordinator) => void
  /** Deadlines on the monotonic clock cannot be trusted. */
  readonly suspended: () => void
}

export class ReadGrant {
  /** Since when a request has waited for any message from the coordinator; Infinity if none is waiting. */
  silentSinceMs = -Infinity
  readonly #holder = createHolder()
  readonly #times: ReturnType<typeof timesOf>
  readonly #parts: ReadGrantParts
  #askedMs = -Infinity
  #isAsking = false
  #closedMs: number | undefined
  #wallAheadMs = Infinity
  #hasLeft = false

  constructor(leaseDurationMs: number, parts: ReadGrantParts) {
    this.#times = timesOf(leaseDurationMs)
    this.#parts = parts
  }

  /** The head of the newest grant, even if the grant has expired. */
  head(): FrontHead | undefined {
    return this.#holder.head
  }

  /** Asks for a grant if the request must wait. Requests that come meanwhile share the next ask. */
  bind(arrivedMs: number): FrontHead | undefined {
    if (this.#parts.clock.wallMs() - arrivedMs > this.#wallAheadMs + JUMP_MS) this.checkClock()
    const head = bind(this.#holder, arrivedMs)
    if (head !== undefined || this.#isAsking) return head
    this.#isAsking = true
    void Promise.resolve().then(() => this.ask()) // after the other requests of this turn have read the clock
    return undefined
  }

  isAsking(): boolean {
    return this.#isAsking
  }

  ask(): void {
    if (!this.#hasLeft) this.#send(ask(this.#holder, this.#parts.clock.nowMs()))
  }

  /** @returns whether the message has answered an ask */
  hear(message: ToHolder): boolean {
    const { clock, metrics } = this.#parts
    if (this.#hasLeft || compareRounds(message.round, this.#holder.round) < 0) return false
    this.checkClock()
    const nowMs = clock.nowMs()
    const reply = stepHolder(this.#holder, message, nowMs)
    this.silentSinceMs = Infinity
    if (reply !== undefined) this.#send(reply)
    if (message.kind === 'close') this.#closedMs ??= nowMs
    if (message.kind !== 'grant' || message.nonce === 0) return false
    // Otherwise each late grant would cause one more ask, and a backlog would never shrink.
    this.#isAsking = message.nonce < this.#holder.nonce
    if (message.forMs === 0) metrics.zeroLengthLeases.add(1)
    if (this.#closedMs !== undefined) metrics.headSwitchDuration.observe((nowMs - this.#closedMs) / 1_000)
    this.#closedMs = undefined
    return true
  }

  tick(): void {
    const { tickMs, renewMs } = this.#times
    this.checkClock()
    if (this.#parts.clock.nowMs() >= this.#askedMs + (this.#isAsking ? tickMs / 2 : renewMs)) this.ask()
  }

  /** A safety net, not a proof: the wall clock of a resumed machine may be corrected late. */
  checkClock(): void {
    const { clock, suspended } = this.#parts
    const aheadMs = clock.wallMs() - clock.nowMs()
    const hasJumped = aheadMs > this.#wallAheadMs + JUMP_MS
    this.#wallAheadMs = aheadMs
    if (!hasJumped) return
    renounce(this.#holder)
    suspended()
  }

  /** Gives the grant back for good, so that no flip waits for it. */
  leave(): void {
    this.#hasLeft = true
    renounce(this.#holder)
    this.#parts.send({ kind: 'leave' })
  }

  #send(message: ToCoordinator): void {
    this.#askedMs = this.#parts.clock.nowMs()
    this.#isAsking = true
    this.silentSinceMs = Math.min(this.silentSinceMs, this.#askedMs)
    this.#parts.send(message)
  }
}
