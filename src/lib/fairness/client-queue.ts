/** Fair queueing between callers. */
import type { ClientKey } from './room.ts'

/**
 * Queues items per caller and serves the callers round-robin, so that one caller's backlog does not delay
 * another. The queue is unbounded, so its owner must limit its size.
 */
export class ClientQueue<T> {
  /** One queue per caller, in round-robin order. No queue is empty. */
  readonly #lines = new Map<ClientKey, Set<T>>()
  #size = 0

  get size(): number {
    return this.#size
  }

  add(client: ClientKey, item: T): void {
    this.#lines.set(client, (this.#lines.get(client) ?? new Set<T>()).add(item))
    this.#size++
  }

  /** Removes an item. Returns false if it is not queued. */
  delete(client: ClientKey, item: T): boolean {
    const line = this.#lines.get(client)
    if (line?.delete(item) !== true) return false
    if (line.size === 0) this.#lines.delete(client)
    this.#size--
    return true
  }

  /**
   * Removes and returns the oldest item of the first caller for which `fits` holds. That caller moves to the
   * end of the order.
   */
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
