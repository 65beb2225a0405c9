/**
 * Slows a client that opens connections and sends no request on any. Node asks its block list before it makes a
 * socket, which is most of the cost of a connection.
 *
 * Many users may share the address. So a few connections always get through, and one request ends the slowing for
 * a minute, also if its connection closes.
 */
import { BlockList } from 'node:net'
import { clientOf } from '#lib/fairness/client-of.ts'
import type { HttpLimits } from './limits.ts'
import { withoutMapping } from './connection/connection.ts'
import type { Connections } from './connection/connections.ts'

/** A pool that has just opened its connections is not silent. Single bytes excuse nothing: a slow loris sends them. */
const SILENT_MS = 750
const EXCUSED_MS = 60_000

type Counts = Pick<Connections, 'countOf' | 'openedMs'>
type Limits = Pick<HttpLimits, 'silentConnectionsMax' | 'silentOpeningsMax'>

export class SilentClients extends BlockList {
  readonly #all: Counts
  readonly #newcomers: Counts
  readonly #limits: Limits
  /** By silent client, since the last sweep. */
  readonly #openings = new Map<string, number>()
  /** Only clients with many silent connections are here, so there are few. */
  readonly #excusedUntilMs = new Map<string, number>()
  #nowMs = performance.now()

  /** @param newcomers the connections without a request */
  constructor(all: Counts, newcomers: Counts, limits: Limits) {
    super()
    this.#all = all
    this.#newcomers = newcomers
    this.#limits = limits
  }

  /** True if a new connection from this address must be closed. */
  override check(address: unknown): boolean {
    const client = clientOf(withoutMapping(String(address)))
    const silent = this.#newcomers.countOf(client)
    if (silent < this.#limits.silentConnectionsMax || silent < this.#all.countOf(client)) return false
    if (this.#excusedUntilMs.has(client)) return false
    if (this.#nowMs - this.#newcomers.openedMs(client) < SILENT_MS) return false
    const openings = (this.#openings.get(client) ?? 0) + 1
    this.#openings.set(client, openings)
    return openings > this.#limits.silentOpeningsMax
  }

  /** Call it with the first request of each connection. */
  asked(remote: string): void {
    const client = clientOf(remote)
    if (this.#newcomers.countOf(client) >= this.#limits.silentConnectionsMax)
      this.#excusedUntilMs.set(client, this.#nowMs + EXCUSED_MS)
  }

  sweep(nowMs: number): void {
    this.#nowMs = nowMs
    this.#openings.clear()
    for (const [client, untilMs] of this.#excusedUntilMs)
      if (untilMs <= nowMs) this.#excusedUntilMs.delete(client)
  }
}
