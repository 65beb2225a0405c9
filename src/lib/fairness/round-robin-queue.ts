/** Fair queueing between callers. */
import type { CallerKey } from './caller-key.ts'

/**
 * Queues items per caller and serves the callers round-robin, so that one caller's backlog does not delay
 * another. The queue is unbounded, so its owner must limit its size.
 */
export class RoundRobinQueue<T> {
  /** One queue per caller, in round-robin order. No queue is empty. */
  readonly #queues = new Map<CallerKey, Set<T>>()
  #size = 0

  get size(): number {
    return this.#size
  }

  add(caller: CallerKey, item: T): void {
    this.#queues.set(caller, (this.#queues.get(caller) ?? new Set<T>()).add(item))
    this.#size++
  }

  /** Removes an item. Returns false if it is not queued. */
  delete(caller: CallerKey, item: T): boolean {
    const queue = this.#queues.get(caller)
    if (queue?.delete(item) !== true) return false
    if (queue.size === 0) this.#queues.delete(caller)
    this.#size--
    return true
  }

  /**
   * Removes and returns the oldest item of the first caller for which `fits` holds. That caller moves to the
   * end of the order.
   */
  take(fits?: (caller: CallerKey) => boolean): T | undefined {
    for (const [caller, queue] of this.#queues) {
      if (fits?.(caller) === false) continue
      const item = queue.values().next().value as T
      this.delete(caller, item)
      if (this.#queues.delete(caller)) this.#queues.set(caller, queue)
      return item
    }
    return undefined
  }
}
