/**
 * The grace of publishing once: how long a master waits for each master ranked before it. The grace follows
 * from the master's own read-back times.
 */

/** The shortest grace. It also applies before the first read-back. */
export const GRACE_MS_MIN = 50
/**
 * The longest grace, in block times. It limits the delay after a leader's death, and masters do not wait for
 * a slower leader.
 */
const BLOCK_TIMES_MAX = 0.5
/** Number of the newest appends whose read-back times count. */
const SAMPLES_MAX = 256
const PERCENTILE = 0.99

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
  /** 0 before the first read-back. */
  p99Ms(): number {
    return this.#p99Ms
  }
  /**
   * The grace g of architecture §4.
   * @param blockTimeMs undefined while the block time is unknown
   */
  graceMs(blockTimeMs: number | undefined): number {
    const most = BLOCK_TIMES_MAX * (blockTimeMs ?? Number.POSITIVE_INFINITY)
    return Math.max(GRACE_MS_MIN, Math.min(2 * this.p99Ms(), most))
  }
}
