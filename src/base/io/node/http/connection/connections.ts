/**
 * Tracks the connections of one listener by caller, and enforces the connection limit fairly. A caller is an
 * IPv4 address or an IPv6 /64 network.
 *
 * Over the limit, a caller with the most connections loses a connection that has long been idle. One host can
 * therefore fill the listener, but cannot lock others out. Eviction samples a few connections round-robin,
 * because a flood triggers it thousands of times a second.
 */
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import type { HttpConnection } from './connection.ts'

/** The number of connections that one eviction samples, roughly. */
const CANDIDATES_MAX = 8

type CallerConnections = Set<HttpConnection>

export class Connections {
  readonly #connectionsMax: number
  readonly #all = new Set<HttpConnection>()
  readonly #byCaller = new Map<string, CallerConnections>()
  /** Callers indexed by their number of connections. `#most` is the highest such number. */
  readonly #bySize = new Map<number, Set<CallerConnections>>()
  #most = 0

  constructor(connectionsMax: number) {
    this.#connectionsMax = connectionsMax
  }

  /** Adds a connection. Over the limit, it evicts one, which may be the new connection itself. */
  add(connection: HttpConnection): void {
    const caller = callerAddress(connection.remote)
    const own = this.#byCaller.get(caller) ?? new Set()
    this.#byCaller.set(caller, own.add(connection))
    this.#resized(own, own.size - 1)
    this.#all.add(connection)
    if (this.#all.size <= this.#connectionsMax) return

    // Evict the candidate that has been idle longest. If every candidate has a request in progress
    // (`idleSinceMs` is infinite), evict one only if the new connection's caller has at least two connections
    // fewer than their caller. Otherwise reject the new connection.
    const idlest = this.#candidates().reduce((a, b) => (b.idleSinceMs < a.idleSinceMs ? b : a))
    const mayEvictIdlest = Number.isFinite(idlest.idleSinceMs) || own.size + 1 < this.#most
    const victim = mayEvictIdlest ? idlest : connection

    // Remove the victim now and not on its socket's close event, or further evictions would pick it again.
    this.delete(victim)
    victim.cut()
  }

  delete(connection: HttpConnection): void {
    if (!this.#all.delete(connection)) return

    const caller = callerAddress(connection.remote)
    const own = this.#byCaller.get(caller) as CallerConnections
    own.delete(connection)
    this.#resized(own, own.size + 1)
    if (own.size === 0) this.#byCaller.delete(caller)
  }

  get isHalfFull(): boolean {
    return 2 * this.#all.size >= this.#connectionsMax
  }

  countOf(caller: string): number {
    return this.#byCaller.get(caller)?.size ?? 0
  }

  /**
   * Returns when the caller's first tracked connection was opened, or Infinity if it has none. That is its
   * oldest one, unless an eviction has rotated their order.
   */
  openedMs(caller: string): number {
    return this.#byCaller.get(caller)?.values().next().value?.openedMs ?? Infinity
  }

  /**
   * A live view of all connections. It is the set itself, because V8 copies a set many times faster than it
   * runs an iterator.
   */
  get all(): ReadonlySet<HttpConnection> {
    return this.#all
  }

  /**
   * Moves a caller's connections to their new entry in `#bySize`, and updates `#most`.
   *
   * @param before the previous size, which differs from the current one by 1
   */
  #resized(own: CallerConnections, before: number): void {
    const callersBefore = this.#bySize.get(before)
    callersBefore?.delete(own)
    if (callersBefore?.size === 0) this.#bySize.delete(before)

    if (own.size > 0) {
      const callersNow = this.#bySize.get(own.size) ?? new Set()
      this.#bySize.set(own.size, callersNow.add(own))
    }

    if (own.size > this.#most || !this.#bySize.has(this.#most)) this.#most = own.size
  }

  /** Returns the next few connections, round-robin, of the callers that have the most connections. */
  #candidates(): HttpConnection[] {
    const largestCallers = this.#bySize.get(this.#most) as Set<CallerConnections>
    const sampled = rotate(largestCallers, Math.ceil(CANDIDATES_MAX / this.#most))
    return sampled.flatMap((own) => rotate(own, CANDIDATES_MAX))
  }
}

/** Returns the first `count` members and moves them to the end of the set. */
function rotate<T>(set: Set<T>, count: number): T[] {
  const first: T[] = []
  for (const member of set) {
    first.push(member)
    if (first.length === count) break
  }

  for (const member of first) {
    set.delete(member)
    set.add(member)
  }
  return first
}
