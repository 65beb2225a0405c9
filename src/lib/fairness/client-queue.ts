/** A queue in which clients take turns, so that a long line of one client does not delay another. The caller limits its size. */
import type { ClientKey } from './room.ts'

export class ClientQueue<T> {
  /** In the order of their turns. No line is empty. */
  readonly #lines = new Map<ClientKey, Set<T>>()
  #size = 0

  get size(): number {
    return this.#size
  }

  add(client: ClientKey, item: T): void {
    this.#lines.set(client, (this.#lines.get(client) ?? new Set<T>()).add(item))
    this.#size++
  }

  /** False if the item does not wait. */
  delete(client: ClientKey, item: T): boolean {
    const line = this.#lines.get(client)
    if (line?.delete(item) !== true) return false
    if (line.size === 0) this.#lines.delete(client)
    this.#size--
    return true
  }

  /** The oldest item of the first client that fits. That client's next turn is the last. */
  take(fits?: (client: ClientKey) => boolean): T | undefined {
    for (const [client, line] of this.#lines) {
      if (fits?.(client) === false) continue
      const item = line.values().next().value as T
      this.delete(client, item)
      if (this.#lines.delete(client)) this.#lines.set(client, line)
      return item
    }
    return undefined
  }
}
