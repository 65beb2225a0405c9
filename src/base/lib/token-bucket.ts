/**
 * A token bucket for rate limits. Besides the refill over time, its user can add tokens with `earn`, and can
 * take tokens that are not there yet if it waits for their refill.
 */

export interface BucketRate {
  readonly perSecond: number
  readonly burst: number
}

/** A token bucket that starts full. Times are in milliseconds, on one monotonic clock. */
export class TokenBucket {
  readonly #rate: BucketRate
  /** The available tokens. The number is negative while tokens are reserved ahead of their refill. */
  #tokens: number
  #filledMs: number | undefined

  constructor(rate: BucketRate) {
    this.#rate = rate
    this.#tokens = rate.burst
  }

  /** Adds tokens, up to the burst. A negative number removes tokens, even below zero. */
  earn(tokens: number): void {
    this.#tokens = Math.min(this.#rate.burst, this.#tokens + tokens)
  }

  /** Refills the bucket, and returns its tokens. */
  tokensAt(nowMs: number): number {
    const elapsedMs = nowMs - (this.#filledMs ?? nowMs)
    this.earn((this.#rate.perSecond * elapsedMs) / 1_000)
    this.#filledMs = nowMs
    return this.#tokens
  }

  /**
   * Takes tokens, and returns how long their user must wait until they have been refilled.
   *
   * @returns undefined, without taking any, if that is longer than `waitMsMax`
   */
  reserve(tokens: number, nowMs: number, waitMsMax = 0): number | undefined {
    const missing = tokens - this.tokensAt(nowMs)
    const waitMs = Math.max(0, (1_000 * missing) / this.#rate.perSecond)
    if (waitMs > waitMsMax) return undefined
    this.#tokens -= tokens
    return waitMs
  }
}
