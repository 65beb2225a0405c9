/**
 * A circuit breaker (Nygard, "Release It!", §5.2). Several consecutive failures open it, and its server then
 * receives no requests, except for one probe after each pause. A success closes the breaker, and each probe
 * doubles the pause.
 */
import { routingLimits } from './limits.ts'

const FAILURES_MAX = routingLimits.breakerFailuresMax.value
/** Cap of an open breaker's backoff, which starts at one second and doubles. */
export const BACKOFF_MAX_MS = 8_000
const PAUSE_MS_FIRST = 1_000

export class CircuitBreaker {
  #failures = 0
  #pauseMs = 0
  #probeAtMs = 0

  get isOpen(): boolean {
    return this.#failures >= FAILURES_MAX
  }

  /**
   * Returns true while the breaker is closed, and once after each pause. The caller must then send its
   * request.
   */
  admits(nowMs: number): boolean {
    if (!this.isOpen) return true
    if (nowMs < this.#probeAtMs) return false

    this.#pause(nowMs, 2 * this.#pauseMs)
    return true
  }

  succeeded(): void {
    this.#failures = 0
  }

  /** Records a failure, and returns whether it opened the breaker. */
  failed(nowMs: number): boolean {
    this.#failures++
    if (this.#failures !== FAILURES_MAX) return false

    this.#pause(nowMs, PAUSE_MS_FIRST)
    return true
  }

  #pause(nowMs: number, pauseMs: number): void {
    this.#pauseMs = Math.min(BACKOFF_MAX_MS, pauseMs)
    this.#probeAtMs = nowMs + this.#pauseMs
  }
}
