/** Time slices for long work on the master's main thread, which must keep sending heartbeats. */
import type { Clock } from '#base/io/clock.ts'

const SLICE_MS = 5

/**
 * Divides work into slices of a few milliseconds. A loop calls `isOver` in each iteration, and awaits `pause`
 * if it returns true.
 */
export class TimeSlices {
  readonly #clock: Clock
  readonly #signal: AbortSignal
  #endMs: number

  constructor(clock: Clock, signal: AbortSignal) {
    this.#clock = clock
    this.#signal = signal
    this.#endMs = clock.nowMs() + SLICE_MS
  }

  isOver(): boolean {
    return this.#signal.aborted || this.#clock.nowMs() >= this.#endMs
  }

  /** Lets other work run. Rejects with the signal's reason once it is aborted. */
  async pause(): Promise<void> {
    this.#signal.throwIfAborted()
    await this.#clock.sleep(0, this.#signal)
    this.#endMs = this.#clock.nowMs() + SLICE_MS
  }
}
