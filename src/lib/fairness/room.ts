/**
 * A limited number of places or bytes that all clients share. A fixed share for each client would leave most of the
 * room unused where all users come through one proxy. So the share depends on the free space: a client gets more
 * only while it holds at most four times as much as stays free (Choudhury and Hahne, "Dynamic queue length
 * thresholds for shared-memory packet switches", 1998).
 *
 * One client alone gets four fifths. The last place is always left for a client that holds nothing.
 */

/** Tells clients apart, also across processes: 32 bits of `clientKey`. Undefined for a process's own work. */
export type ClientKey = number | undefined

const HELD_PER_FREE_MAX = 4

export class Room {
  readonly #held = new Map<ClientKey, number>()
  #free: number

  constructor(size: number) {
    this.#free = size
  }

  admits(client: ClientKey, amount = 1): boolean {
    return (this.#held.get(client) ?? 0) <= HELD_PER_FREE_MAX * (this.#free - amount)
  }

  /** Never refuses, because admitted work may grow or return. New work asks `admits` first. */
  enter(client: ClientKey, amount = 1): void {
    const held = (this.#held.get(client) ?? 0) + amount
    this.#free -= amount
    if (held === 0) this.#held.delete(client)
    else this.#held.set(client, held)
  }

  leave(client: ClientKey, amount = 1): void {
    this.enter(client, -amount)
  }
}

/** FNV-1a of a client's address. Two clients with the same key only have one share together. */
export function clientKey(address: string): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < address.length; i++) hash = Math.imul(hash ^ address.charCodeAt(i), 0x01000193)
  return hash >>> 0
}
