/**
 * P3's hold. A decided head below the served one is held back until a decided head is as high, for at most
 * two block times. So most reorganisations are one step sideways or up, and the rare step down happens once.
 * The block time is that of the stored headers, which neither a restart nor a burst of blocks changes. Where they do
 * not tell it, it is learned from the applied heads.
 */
import type { Clock } from '#io/clock.ts'

const INTERVALS_KEPT = 16
/** A burst of blocks after a stall then gives few intervals, which the median passes over. */
const INTERVAL_MS_MIN = 1_000
const HOLD_BLOCK_TIMES = 2
const BLOCK_TIME_MS_FIRST = 1_000
/** Lower bound of the block time used for holding back a lower head. */
const BLOCK_TIME_MS_MIN = 50
/** Upper bound of the block time used for holding back a lower head. */
const BLOCK_TIME_MS_MAX = 15_000

export class ReorgHold {
  readonly #clock: Clock
  readonly #stampedBlockMs: () => number | undefined
  readonly #intervals: number[] = []
  #last: { readonly number: number; readonly ms: number } | undefined
  #sinceMs: number | undefined

  constructor(clock: Clock, stampedBlockMs: () => number | undefined) {
    this.#clock = clock
    this.#stampedBlockMs = stampedBlockMs
  }

  /** A head was applied as it came (not while catching up, where blocks come as fast as they can be read). */
  applied(number: number): void {
    const last = this.#last
    const ms = this.#clock.nowMs()
    if (last !== undefined && (number <= last.number || ms - last.ms < INTERVAL_MS_MIN)) return
    if (last !== undefined) this.#intervals.push((ms - last.ms) / (number - last.number))
    if (this.#intervals.length > INTERVALS_KEPT) this.#intervals.shift()
    this.#last = { number, ms }
  }

  /** Milliseconds that a switch from `served` to the lower `decided` must still wait; 0 when it need not. */
  waitMs(served: number, decided: number, maxMs: number): number {
    if (decided >= served) {
      this.#sinceMs = undefined
      return 0
    }
    this.#sinceMs ??= this.#clock.nowMs()
    const holdMs = Math.min(maxMs, HOLD_BLOCK_TIMES * this.#blockTimeMs())
    return Math.max(0, this.#sinceMs + holdMs - this.#clock.nowMs())
  }

  /** The switch was made. */
  released(): void {
    this.#sinceMs = undefined
  }
  isHolding(): boolean {
    return this.#sinceMs !== undefined
  }

  #blockTimeMs(): number {
    const sorted = this.#intervals.toSorted((a, b) => a - b)
    const ms = this.#stampedBlockMs() ?? sorted[Math.floor(sorted.length / 2)] ?? BLOCK_TIME_MS_FIRST
    return Math.min(BLOCK_TIME_MS_MAX, Math.max(BLOCK_TIME_MS_MIN, ms))
  }
}
