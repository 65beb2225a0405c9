/**
 * The grace period: how long a master waits for each master that is ahead of it in the publishing order,
 * before it publishes a block itself (docs/internals/fork-choice.md).
 *
 * The period is derived from the master's own read-back times. A read-back time is how long it takes from the
 * start of an append until the master reads those records from the feed.
 */

/** The minimum grace period. It also applies before the first read-back. */
export const GRACE_MS_MIN = 50
/**
 * The maximum grace period, in block times. It bounds the delay of a block if the master that has claimed the
 * right to publish it fails. A master that takes longer than this is not waited for.
 */
const BLOCK_TIMES_MAX = 0.5
/** Number of recent appends whose read-back times are sampled. */
const SAMPLES_MAX = 256
const PERCENTILE = 0.99

/**
 * Tracks how long recent appends took to be read back from the feed, and derives the grace period from their
 * p99.
 */
export class ReadBackTimes {
  readonly #newestMs: number[] = []
  #p99Ms = 0

  /** Adds the time from the start of an append until its last record was read back. */
  add(elapsedMs: number): void {
    this.#newestMs.push(elapsedMs)
    if (this.#newestMs.length > SAMPLES_MAX) this.#newestMs.shift()

    const ascending = this.#newestMs.toSorted((a, b) => a - b)
    this.#p99Ms = ascending[Math.ceil(PERCENTILE * ascending.length) - 1] ?? 0
  }

  /** Returns the p99 read-back time, or 0 before the first read-back. */
  p99Ms(): number {
    return this.#p99Ms
  }

  /**
   * Returns the grace period: twice the p99, capped at half a block time, and at least `GRACE_MS_MIN`.
   *
   * @param blockTimeMs undefined while the block time is unknown
   */
  graceMs(blockTimeMs: number | undefined): number {
    const maxMs = BLOCK_TIMES_MAX * (blockTimeMs ?? Number.POSITIVE_INFINITY)
    return Math.max(GRACE_MS_MIN, Math.min(2 * this.p99Ms(), maxMs))
  }
}
