/**
 * Chooses how often the members repeat their status, which is their heartbeat (docs/decisions/0099). A fast
 * heartbeat detects a frozen member sooner, which matters only while something waits. So the gateway requests
 * it as soon as any request is slow or the cluster is degraded, and from all members at once, because several
 * may have frozen together.
 *
 * Invariant: a request waits no longer for a frozen member than it would if heartbeats were always fast.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Pace } from '#cluster/link/codec/link.ts'

/** How long heartbeats stay fast after the last call of `speedUp`. */
const FAST_MS_MIN = 500

export interface StatusPaceDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly links: () => readonly Link[]
  /** Returns true if every member is healthy, and the served head is current. */
  readonly isHealthy: () => boolean
  /** Called after the deadline of a link's next status has moved closer. */
  readonly onFast: (link: Link) => void
}

export class StatusPace {
  pace: Pace = 'fast'
  readonly #deps: StatusPaceDeps
  #fastUntilMs = -Infinity

  constructor(deps: StatusPaceDeps) {
    this.#deps = deps
  }

  /**
   * Requests fast heartbeats from all members.
   *
   * @param waitedMs how long the slow request that caused this has already waited. The timeout for each
   * member's next status counts from the start of that wait.
   */
  speedUp(waitedMs = 0): void {
    const { clock, links, onFast } = this.#deps
    this.#fastUntilMs = clock.nowMs() + FAST_MS_MIN
    if (this.pace === 'fast') return

    this.pace = 'fast'
    for (const link of links()) {
      link.setPace?.('fast', waitedMs)
      onFast(link)
    }
  }

  /**
   * Slows a member's heartbeats down if nothing needs them to be fast, or speeds all up if the cluster is
   * unhealthy. Call it for each status, before the deadline of the next one is read.
   */
  onStatus(link: Link): void {
    const { clock, links, isHealthy } = this.#deps
    if (clock.nowMs() < this.#fastUntilMs) return

    const isWaiting = this.pace === 'fast' && links().some((one) => one.inFlight() > 0)
    if (isWaiting || !isHealthy()) {
      this.speedUp()
      return
    }

    this.pace = 'slow'
    link.setPace?.('slow')
  }
}
