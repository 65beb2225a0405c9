/**
 * Throttles *silent* callers, which open many connections without sending a request on any of them. Once
 * connections are scarce, such a caller may open only a few more between two calls of `sweep`, which come twice a
 * second. The class is a BlockList because Node checks that list before it creates a socket, which is most of the cost of a
 * connection.
 *
 * Many users may share one address. A few connections therefore always get through, and a single request
 * lifts the throttle for a minute, even if its connection closes.
 */
import { BlockList } from 'node:net'
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import type { HttpLimits } from './limits.ts'
import type { Connections } from './connection/connections.ts'

const EXEMPT_MS = 60_000

type Counts = Pick<Connections, 'countOf' | 'openedMs' | 'isHalfFull'>
type Limits = Pick<HttpLimits, 'silentConnectionsMax' | 'silentTimeMinMs' | 'silentOpeningsMax'>

export class SilentCallers extends BlockList {
  readonly #all: Counts
  readonly #newConnections: Counts
  readonly #limits: Limits
  /** New connections per silent caller since the last sweep. */
  readonly #openings = new Map<string, number>()
  /**
   * When each caller's exemption from the throttle ends. Only callers with many silent connections get one,
   * so the map stays small.
   */
  readonly #exemptUntilMs = new Map<string, number>()
  #nowMs = performance.now()

  /** @param newConnections the connections that have not sent a request yet */
  constructor(all: Counts, newConnections: Counts, limits: Limits) {
    super()
    this.#all = all
    this.#newConnections = newConnections
    this.#limits = limits
  }

  /** Returns true if a new connection from this address must be closed. */
  override check(address: unknown): boolean {
    if (!this.#all.isHalfFull && !this.#newConnections.isHalfFull) return false

    // Throttle only a caller that has many connections, all of them silent for some time, and that is not exempt.
    const caller = callerAddress(String(address))
    const silent = this.#newConnections.countOf(caller)
    if (silent < this.#limits.silentConnectionsMax || silent < this.#all.countOf(caller)) return false
    if (this.#exemptUntilMs.has(caller)) return false
    if (this.#nowMs - this.#newConnections.openedMs(caller) < this.#limits.silentTimeMinMs) return false

    const openings = (this.#openings.get(caller) ?? 0) + 1
    this.#openings.set(caller, openings)
    return openings > this.#limits.silentOpeningsMax
  }

  /**
   * Records the first request of a connection. If its caller has enough silent connections to be throttled,
   * this exempts it for a minute.
   */
  onFirstRequest(remote: string): void {
    const caller = callerAddress(remote)
    if (this.#newConnections.countOf(caller) >= this.#limits.silentConnectionsMax)
      this.#exemptUntilMs.set(caller, this.#nowMs + EXEMPT_MS)
  }

  /** Resets each caller's count of new connections, and ends the exemptions that have expired. */
  sweep(nowMs: number): void {
    this.#nowMs = nowMs
    this.#openings.clear()
    for (const [caller, untilMs] of this.#exemptUntilMs)
      if (untilMs <= nowMs) this.#exemptUntilMs.delete(caller)
  }
}
