/**
 * Chooses how often the members repeat their status (docs/decisions/0099). A fast heartbeat detects a frozen member
 * sooner, which matters only while something waits. So the gateway requests it as soon as any request is slow or the
 * cluster is degraded, and from all members at once, because several may have frozen together.
 *
 * Invariant: a request waits no longer for a frozen member than it would if heartbeats were always fast.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Pace } from '#cluster/link/codec/link.ts'

/** Heartbeats stay fast for this long after the last reason. */
const FAST_MS_MIN = 500

export interface StatusPaceDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly links: () => readonly Link[]
  /** Returns true if every member is well, and the served head is current. */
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

  /** Requests fast heartbeats from all members. Their silence counts from `waitedMs` ago. */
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

  /** Reviews the pace. Call it for each status, before the deadline of the next one is read. */
  onStatus(link: Link): void {
    const { clock, links, isHealthy } = this.#deps
    if (clock.nowMs() < this.#fastUntilMs) return
    const isWaiting = this.pace === 'fast' && links().some((one) => one.inFlight() > 0)
    if (isWaiting || !isHealthy()) return this.speedUp()
    this.pace = 'slow'
    link.setPace?.('slow')
  }
}
