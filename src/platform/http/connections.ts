/**
 * The connections of one listener, counted by client. When there are too many, the client that holds most of them loses the one that has
 * been quiet longest: one host can fill the listener, but it cannot keep the others out.
 */
import { clientOf } from '#kernel/client/client-of.ts'
import type { HttpConnection } from './connection.ts'

export class Connections {
  readonly #connectionsMax: number
  readonly #byClient = new Map<string, Set<HttpConnection>>()
  #count = 0

  constructor(connectionsMax: number) {
    this.#connectionsMax = connectionsMax
  }

  add(connection: HttpConnection): void {
    const client = clientOf(connection.remote)
    const others = this.#byClient.get(client)
    if (others === undefined) this.#byClient.set(client, new Set([connection]))
    else others.add(connection)
    if (++this.#count <= this.#connectionsMax) return
    const loser = this.#quietest() ?? connection
    // Not when its socket reports it: until then further connections would choose the same one.
    this.delete(loser)
    loser.cut()
  }

  delete(connection: HttpConnection): void {
    const client = clientOf(connection.remote)
    const own = this.#byClient.get(client)
    if (own?.delete(connection) !== true) return
    this.#count--
    if (own.size === 0) this.#byClient.delete(client)
  }

  *[Symbol.iterator](): Generator<HttpConnection, void> {
    for (const own of this.#byClient.values()) yield* own
  }

  /** Of the clients that hold most connections. Undefined where all of theirs are being answered. */
  #quietest(): HttpConnection | undefined {
    let most = 0
    for (const { size } of this.#byClient.values()) most = Math.max(most, size)
    let found: HttpConnection | undefined
    let sinceMs = Number.POSITIVE_INFINITY
    for (const own of this.#byClient.values()) {
      if (own.size < most) continue
      for (const connection of own) {
        if (connection.quietSinceMs >= sinceMs) continue
        found = connection
        sinceMs = connection.quietSinceMs
      }
    }
    return found
  }
}
