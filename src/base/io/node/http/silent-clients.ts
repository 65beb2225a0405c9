/**
 * Throttles clients that open connections without sending a request on any of them. It is a BlockList because
 * Node checks that list before it creates a socket, which is most of the cost of a connection.
 *
 * Many users may share one address. A few connections therefore always get through, and a single request
 * lifts the throttle for a minute, even if its connection closes.
 */
import { BlockList } from 'node:net'
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import type { HttpLimits } from './limits.ts'
import type { Connections } from './connection/connections.ts'

const EXEMPT_MS = 60_000

type Counts = Pick<Connections, 'countOf' | 'openedMs'>
type Limits = Pick<HttpLimits, 'silentConnectionsMax' | 'silentTimeMinMs' | 'silentOpeningsMax'>

export class SilentClients extends BlockList {
  readonly #all: Counts
  readonly #newConnections: Counts
  readonly #limits: Limits
  /** New connections per silent client since the last sweep. */
  readonly #openings = new Map<string, number>()
  /** Holds only clients with many silent connections, so it stays small. */
  readonly #exemptUntilMs = new Map<string, number>()
  #nowMs = performance.now()

  /** @param newConnections the connections that have not sent a request yet */
  constructor(all: Counts, newConnections: Counts, limits: Limits) {
    super()
    this.#all = all
    this.#newConnections = newConnections
    this.#limits = limits
  }

  /** True if a new connection from this address must be closed. */
  override check(address: unknown): boolean {
    const client = callerAddress(String(address))
    const silent = this.#newConnections.countOf(client)
    if (silent < this.#limits.silentConnectionsMax || silent < this.#all.countOf(client)) return false
    if (this.#exemptUntilMs.has(client)) return false
    if (this.#nowMs - this.#newConnections.openedMs(client) < this.#limits.silentTimeMinMs) return false
    const openings = (this.#openings.get(client) ?? 0) + 1
    this.#openings.set(client, openings)
    return openings > this.#limits.silentOpeningsMax
  }

  /** Records the first request of a connection. */
  onFirstRequest(remote: string): void {
    const client = callerAddress(remote)
    if (this.#newConnections.countOf(client) >= this.#limits.silentConnectionsMax)
      this.#exemptUntilMs.set(client, this.#nowMs + EXEMPT_MS)
  }

  sweep(nowMs: number): void {
    this.#nowMs = nowMs
    this.#openings.clear()
    for (const [client, untilMs] of this.#exemptUntilMs)
      if (untilMs <= nowMs) this.#exemptUntilMs.delete(client)
  }
}
