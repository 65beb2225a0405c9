/**
 * The restart policy of supervised threads and processes. Consecutive failures form a *series*, in which the
 * pause before each restart doubles. A run that lasts long enough ends the series. The policy sets no limit
 * on its length: the supervisor decides whether and when to give up.
 */

export interface RestartTimes {
  readonly minMs: number
  readonly maxMs: number
  /** The running time after which a failure starts a new series, instead of continuing the previous one. */
  readonly stableMs: number
}

/** Counts the consecutive failures of one thread or process, or of several that fail for the same reasons. */
export class RestartPolicy {
  readonly #times: RestartTimes
  #stableAtMs = Number.POSITIVE_INFINITY
  #failures = 0

  constructor(times: RestartTimes) {
    this.#times = times
  }

  started(nowMs: number): void {
    this.#stableAtMs = nowMs + this.#times.stableMs
  }

  /** Records the failure of a run or of a start. Returns the length of the series, and the pause before the next start. */
  failed(nowMs: number): { readonly failures: number; readonly pauseMs: number } {
    const { minMs, maxMs } = this.#times
    this.#failures = nowMs >= this.#stableAtMs ? 1 : this.#failures + 1
    this.#stableAtMs = Number.POSITIVE_INFINITY
    return { failures: this.#failures, pauseMs: Math.min(maxMs, minMs * 2 ** (this.#failures - 1)) }
  }
}
