/**
 * The connections of one listener, counted by client. When there are too many, a client that holds most of them loses one that has
 * been quiet for long: one host can fill the listener, but it cannot keep the others out. The choice looks at a few connections
 * in turn, because a flood causes it thousands of times a second.
 */
import { clientOf } from '#lib/fairness/client-of.ts'
import type { HttpConnection } from './connection.ts'

const CANDIDATES_MAX = 8

type OfClient = Set<HttpConnection>

export class Connections {
  readonly #connectionsMax: number
  readonly #byClient = new Map<string, OfClient>()
  /** Clients by the number of their connections, and the highest such number. */
  readonly #bySize = new Map<number, Set<OfClient>>()
  #most = 0
  #count = 0

  constructor(connectionsMax: number) {
    this.#connectionsMax = connectionsMax
  }

  add(connection: HttpConnection): void {
    const client = clientOf(connection.remote)
    const own = this.#byClient.get(client) ?? new Set()
    this.#byClient.set(client, own.add(connection))
    this.#resized(own, own.size - 1)
    if (++this.#count <= this.#connectionsMax) return
    const quietest = this.#candidates().reduce((a, b) => (b.quietSinceMs < a.quietSinceMs ? b : a))
    // A request that is being answered gives way only to a client with fewer connections.
    const loser = Number.isFinite(quietest.quietSinceMs) || own.size + 1 < this.#most ? quietest : connection
    // Not when its socket reports it: until then further connections would choose the same one.
    this.delete(loser)
    loser.cut()
  }

  delete(connection: HttpConnection): void {
    const client = clientOf(connection.remote)
    const own = this.#byClient.get(client)
    if (own?.delete(connection) !== true) return
    this.#count--
    this.#resized(own, own.size + 1)
    if (own.size === 0) this.#byClient.delete(client)
  }

  countOf(client: string): number {
    return this.#byClient.get(client)?.size ?? 0
  }

  /** When the client's first connection in turn was opened. */
  openedMs(client: string): number {
    return this.#byClient.get(client)?.values().next().value?.openedMs ?? Infinity
  }

  *[Symbol.iterator](): Generator<HttpConnection, void> {
    for (const own of this.#byClient.values()) yield* own
  }

  /** @param before one more or less than now */
  #resized(own: OfClient, before: number): void {
    const equals = this.#bySize.get(before)
    if (equals?.delete(own) && equals.size === 0) this.#bySize.delete(before)
    if (own.size > 0) this.#bySize.set(own.size, (this.#bySize.get(own.size) ?? new Set()).add(own))
    if (own.size > this.#most || !this.#bySize.has(this.#most)) this.#most = own.size
  }

  #candidates(): HttpConnection[] {
    const greediest = takeTurn(
      this.#bySize.get(this.#most) as Set<OfClient>,
      Math.ceil(CANDIDATES_MAX / this.#most),
    )
    return greediest.flatMap((own) => takeTurn(own, CANDIDATES_MAX))
  }
}

/** The first members, which move to the end. */
function takeTurn<T>(set: Set<T>, count: number): T[] {
  const first: T[] = []
  for (const member of set) if (first.push(member) === count) break
  for (const member of first) {
    set.delete(member)
    set.add(member)
  }
  return first
}
