/** Time slices for long work on a thread that has other duties, such as sending heartbeats. */
import type { Clock } from './clock.ts'

const SLICE_MS = 5

/**
 * Divides work into slices of a few milliseconds. A loop calls `isOver` in each iteration, and awaits `pause`
 * if it returns true.
 */
export class TimeSlices {
  readonly #clock: Pick<Clock, 'nowMs' | 'sleep'>
  readonly #signal: AbortSignal | undefined
  #endMs: number

  constructor(clock: Pick<Clock, 'nowMs' | 'sleep'>, signal?: AbortSignal) {
    this.#clock = clock
    this.#signal = signal
    this.#endMs = clock.nowMs() + SLICE_MS
  }

  isOver(): boolean {
    return this.#signal?.aborted || this.#clock.nowMs() >= this.#endMs
  }

  /** Lets other work run. Rejects with the signal's reason once it is aborted. */
  async pause(): Promise<void> {
    this.#signal?.throwIfAborted()
    await this.#clock.sleep(0, this.#signal)
    this.#endMs = this.#clock.nowMs() + SLICE_MS
  }
}
