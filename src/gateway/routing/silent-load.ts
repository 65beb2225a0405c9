/**
 * Distinguishes busy replicas from stalled ones. A replica is *silent* once its periodic status is overdue,
 * and the gateway then abandons its requests and soon turns to the node. But a burst of requests can delay a
 * status too, and that load must not move to the node. So replicas that fall silent with many requests in
 * flight count as busy for a few seconds, during which requests wait for them.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'

/** The number of abandoned requests from which silent replicas count as busy. */
export const BUSY_REQUESTS_MIN = 64
/** How long they count as busy, from the first abandoned request. */
const BUSY_MS = 3_000

export class SilentLoad {
  readonly #clock: Clock
  #count = 0
  #sinceMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Counts the requests in flight at a silent replica, and abandons them, so that they are routed again. */
  abandon(link: Link | undefined): void {
    if (link?.member.role === 'replica' && link.inFlight() > 0) {
      if (!this.#isRecent()) {
        this.#count = 0
        this.#sinceMs = this.#clock.nowMs()
      }
      this.#count += link.inFlight()
    }
    link?.abortRequests()
  }

  isBusy(): boolean {
    return this.#count >= BUSY_REQUESTS_MIN && this.#isRecent()
  }

  #isRecent(): boolean {
    return this.#clock.nowMs() - this.#sinceMs < BUSY_MS
  }
}
