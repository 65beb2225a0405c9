/**
 * Tracks the connections of one listener by caller, and enforces the connection limit fairly.
 *
 * Over the limit, a caller with the most connections loses one that has been idle for long. One host can
 * therefore fill the listener, but cannot lock others out. Eviction samples a few connections round-robin,
 * because a flood triggers it thousands of times a second.
 */
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import type { HttpConnection } from './connection.ts'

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

  add(connection: HttpConnection): void {
    const caller = callerAddress(connection.remote)
    const own = this.#byCaller.get(caller) ?? new Set()
    this.#byCaller.set(caller, own.add(connection))
    this.#resized(own, own.size - 1)
    if (this.#all.add(connection).size <= this.#connectionsMax) return
    const idlest = this.#candidates().reduce((a, b) => (b.idleSinceMs < a.idleSinceMs ? b : a))
    // A connection with a request in progress is evicted only for a caller with fewer connections.
    const victim = Number.isFinite(idlest.idleSinceMs) || own.size + 1 < this.#most ? idlest : connection
    // Remove it now, not on the socket's close event: until then further evictions would pick the same one.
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

  countOf(caller: string): number {
    return this.#byCaller.get(caller)?.size ?? 0
  }

  /** Returns when the caller's first connection in round-robin order was opened. */
  openedMs(caller: string): number {
    return this.#byCaller.get(caller)?.values().next().value?.openedMs ?? Infinity
  }

  /** Returns a live view. V8 copies a plain set many times faster than it runs an iterator. */
  get all(): ReadonlySet<HttpConnection> {
    return this.#all
  }

  /**
   * Updates the size index.
   *
   * @param before the previous size, which differs from the current one by 1
   */
  #resized(own: CallerConnections, before: number): void {
    const equals = this.#bySize.get(before)
    if (equals?.delete(own) && equals.size === 0) this.#bySize.delete(before)
    if (own.size > 0) this.#bySize.set(own.size, (this.#bySize.get(own.size) ?? new Set()).add(own))
    if (own.size > this.#most || !this.#bySize.has(this.#most)) this.#most = own.size
  }

  #candidates(): HttpConnection[] {
    const greediest = rotate(
      this.#bySize.get(this.#most) as Set<CallerConnections>,
      Math.ceil(CANDIDATES_MAX / this.#most),
    )
    return greediest.flatMap((own) => rotate(own, CANDIDATES_MAX))
  }
}

/** Returns the first `count` members and moves them to the end of the set. */
function rotate<T>(set: Set<T>, count: number): T[] {
  const first: T[] = []
  for (const member of set) if (first.push(member) === count) break
  for (const member of first) {
    set.delete(member)
    set.add(member)
  }
  return first
}
