/**
 * Estimates the round-trip time to a peer, and derives a timeout from it, as TCP does (RFC 6298). Samples come from
 * heartbeats, so they include queueing and the lag of both event loops.
 */

/** The timeout before the first sample (RFC 6298 §2.1). */
const INITIAL_TIMEOUT_MS = 1_000
/**
 * Minimum margin of the timeout above the smoothed round trip. It allows for one retransmission, which Linux
 * sends after 200 ms at the earliest.
 */
const MARGIN_MS_MIN = 200
const TIMEOUT_MS_MAX = 5_000
/** Number of recent samples from which the minimum is taken. */
const WINDOW = 16
/**
 * Excess over the minimum up to which a round trip counts as steady. It is far below the timeout's margin.
 */
const JITTER_MS_MAX = MARGIN_MS_MIN / 10

/** The read-only methods of {@link RoundTrip}. */
export type RoundTripView = Pick<RoundTrip, 'smoothedMs' | 'minMs' | 'timeoutMs'>

/** The round-trip estimate for one connection. */
export class RoundTrip {
  readonly #recentMs: number[] = []
  #smoothedMs: number | undefined
  #variationMs = 0
  #minMs: number | undefined

  /**
   * Records a sample. It counts for at most twice the current timeout, so that one pause of either process does not
   * inflate the estimate, while a path that has become slow still raises it exponentially.
   */
  add(measuredMs: number): void {
    const sampleMs = Math.min(measuredMs, 2 * this.timeoutMs())
    this.#recentMs.push(sampleMs)
    if (this.#recentMs.length > WINDOW) this.#recentMs.shift()
    this.#minMs = Math.min(...this.#recentMs)

    // Update the smoothed round trip and its variation with the gains of RFC 6298 §2.2 and §2.3.
    if (this.#smoothedMs === undefined) {
      this.#smoothedMs = sampleMs
      this.#variationMs = sampleMs / 2
    } else {
      this.#variationMs += (Math.abs(this.#smoothedMs - sampleMs) - this.#variationMs) / 4
      this.#smoothedMs += (sampleMs - this.#smoothedMs) / 8
    }
  }

  /** Returns the smoothed round trip, or undefined before the first sample. */
  smoothedMs(): number | undefined {
    return this.#smoothedMs
  }

  /** Returns the shortest recent round trip, which reflects distance rather than load. */
  minMs(): number | undefined {
    return this.#minMs
  }

  /**
   * Returns true if there are `WINDOW` samples, and both the last one and the smoothed round trip are close
   * to the minimum. Further samples like the last one would then hardly change the estimate.
   */
  isSteady(): boolean {
    const lastMs = this.#recentMs[WINDOW - 1] ?? Infinity
    return Math.max(lastMs, this.#smoothedMs ?? 0) - (this.#minMs ?? 0) < JITTER_MS_MAX
  }

  /** Returns the time after which an immediate response is overdue. */
  timeoutMs(): number {
    if (this.#smoothedMs === undefined) return INITIAL_TIMEOUT_MS
    return Math.min(TIMEOUT_MS_MAX, this.#smoothedMs + Math.max(MARGIN_MS_MIN, 4 * this.#variationMs))
  }
}
