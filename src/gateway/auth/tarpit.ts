/**
 * Tarpit: delays the responses to an address that sends many requests which are not charged to any API key. A
 * connection carries one request at a time, so a flood slows to less than one request per second per
 * connection. Requests with a valid key are never delayed, even from the same address.
 */
import type { Clock } from '#base/io/clock.ts'
import { accessLimits } from './limits.ts'

const REQUESTS_MAX = accessLimits.unmeteredRequestsMax.value
/** The most responses that are delayed at the same time. Further ones are sent immediately. */
export const DELAYED_MAX = 8_192
/** The shortest delay, and the length of the window in which requests are counted. */
const DELAY_MS = 1_000
/** The step by which the jitter advances. It is coprime to `DELAY_MS`, so the jitter takes every value. */
const JITTER_STEP_MS = 617
/**
 * How long an address counts as flooding. This must exceed the delay, or a flood would get a new burst of
 * immediate responses after each delay.
 */
const REMEMBERED_MS = 10_000

export class Tarpit {
  readonly #clock: Clock
  /** Requests by address since `#sinceMs`. */
  readonly #counts = new Map<string, number>()
  readonly #floodingUntilMs = new Map<string, number>()
  #sinceMs = 0
  #delayed = 0
  #jitterMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Counts one request, and returns true if its address has sent too many. */
  isFlooding(address: string): boolean {
    const nowMs = this.#clock.nowMs()
    if (nowMs - this.#sinceMs >= DELAY_MS) {
      this.#counts.clear()
      for (const [known, untilMs] of this.#floodingUntilMs)
        if (untilMs <= nowMs) this.#floodingUntilMs.delete(known)
      this.#sinceMs = nowMs
    }

    const count = (this.#counts.get(address) ?? 0) + 1
    this.#counts.set(address, count)
    if (count > REQUESTS_MAX) this.#floodingUntilMs.set(address, nowMs + REMEMBERED_MS)
    return this.#floodingUntilMs.has(address)
  }

  /**
   * Returns a delay of one to two seconds. The jitter keeps connections that arrived together from retrying
   * together.
   */
  delayMs(): number {
    this.#jitterMs = (this.#jitterMs + JITTER_STEP_MS) % DELAY_MS
    return DELAY_MS + this.#jitterMs
  }

  /** Counts a request, and returns its response: at once, or after a delay if the address is flooding. */
  pass<T>(address: string, response: T | Promise<T>): T | Promise<T> {
    if (!this.isFlooding(address) || this.#delayed >= DELAYED_MAX) return response

    this.#delayed++
    return this.#clock.sleep(this.delayMs()).then(() => {
      this.#delayed--
      return response
    })
  }
}
