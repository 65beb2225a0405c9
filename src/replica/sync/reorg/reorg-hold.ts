/**
 * Delays a reorg to a shorter branch, to keep the head number from going backwards (P3 in
 * docs/internals/promises.md). If fork choice decides on a head below the served one, the applier *holds it
 * back*: it does not commit until a decided head is at least as high, for at most two block times. Most
 * reorgs therefore keep or raise the head number, and an unavoidable decrease happens in a single step.
 *
 * The block time comes from the stored headers, so neither a restart nor a burst of blocks affects it. If
 * their timestamps are unusable, it is measured from the arrival of applied heads.
 */
import type { Clock } from '#base/io/clock.ts'

/** How many intervals between heads are kept for the median. */
const INTERVALS_KEPT = 16
/**
 * Shortest interval that is sampled. A burst of blocks after a stall then yields few samples, which the
 * median ignores.
 */
const INTERVAL_MS_MIN = 1_000
const HOLD_BLOCK_TIMES = 2
/** The block time that is assumed until one is known. */
const BLOCK_TIME_MS_FIRST = 1_000
/** Lower bound of the block time used for holding back a lower head. */
const BLOCK_TIME_MS_MIN = 50
/**
 * Upper bound of the block time used for holding back a lower head. Reads of a block that the node has
 * dropped wait for the end of the hold. So the hold, at most 2 × 12 s, must be shorter than the 28 s for
 * which a gateway lets them wait by default.
 */
const BLOCK_TIME_MS_MAX = 12_000

export class ReorgHold {
  readonly #clock: Clock
  readonly #headerBlockTimeMs: () => number | undefined

  /** The recent times per block, in milliseconds. */
  readonly #intervals: number[] = []
  /** The last head that was sampled, and when it was applied. */
  #last: { readonly number: number; readonly ms: number } | undefined
  /** When the current hold began, or undefined if there is none. */
  #sinceMs: number | undefined

  constructor(clock: Clock, headerBlockTimeMs: () => number | undefined) {
    this.#clock = clock
    this.#headerBlockTimeMs = headerBlockTimeMs
  }

  /**
   * Records the arrival of a new head. Do not call it during catch-up, where blocks arrive as fast as they
   * are read.
   */
  applied(number: number): void {
    const last = this.#last
    const ms = this.#clock.nowMs()
    if (last !== undefined && (number <= last.number || ms - last.ms < INTERVAL_MS_MIN)) return

    if (last !== undefined) this.#intervals.push((ms - last.ms) / (number - last.number))
    if (this.#intervals.length > INTERVALS_KEPT) this.#intervals.shift()
    this.#last = { number, ms }
  }

  /**
   * Returns how many milliseconds a reorg from block number `served` down to `decided` must still wait, or 0.
   * The first call for a lower head starts the hold, which lasts for two block times but at most `maxMs`. A
   * call for a head that is not lower ends it.
   */
  waitMs(served: number, decided: number, maxMs: number): number {
    if (decided >= served) {
      this.#sinceMs = undefined
      return 0
    }

    this.#sinceMs ??= this.#clock.nowMs()
    const holdMs = Math.min(maxMs, HOLD_BLOCK_TIMES * this.#blockTimeMs())
    return Math.max(0, this.#sinceMs + holdMs - this.#clock.nowMs())
  }

  /** Ends the hold once the reorg is committed. */
  released(): void {
    this.#sinceMs = undefined
  }

  isHolding(): boolean {
    return this.#sinceMs !== undefined
  }

  #blockTimeMs(): number {
    const sorted = this.#intervals.toSorted((a, b) => a - b)
    const ms = this.#headerBlockTimeMs() ?? sorted[Math.floor(sorted.length / 2)] ?? BLOCK_TIME_MS_FIRST
    return Math.min(BLOCK_TIME_MS_MAX, Math.max(BLOCK_TIME_MS_MIN, ms))
  }
}
