/** Fair queueing: one FIFO queue per caller, served round-robin, so that one caller's backlog does not delay another. */
import type { CallerKey } from './caller-key.ts'

/** A caller may hold up to this multiple of the capacity that is still free. */
const HELD_PER_FREE_MAX = 4

/**
 * Returns true if a caller that holds `held` of a shared capacity may take an amount that leaves `freeAfter`.
 * It may if it holds at most four times what then remains free.
 *
 * A fixed share per caller would leave most of the capacity unused when all traffic comes through one proxy.
 * The share therefore depends on what is free (Choudhury and Hahne, "Dynamic queue length thresholds for
 * shared-memory packet switches", 1998). A single caller can use four fifths, which is four times the
 * remaining fifth, and the last unit always goes to a caller that holds nothing.
 */
export function isWithinShare(held: number, freeAfter: number): boolean {
  return held <= HELD_PER_FREE_MAX * freeAfter
}

/** A round-robin queue of distinct items. One caller may fill four fifths of its capacity. */
export class FairQueue<T> {
  /** One queue per caller, in round-robin order. No queue is empty. */
  readonly #queues = new Map<CallerKey, Set<T>>()
  readonly #capacity: number
  #size = 0

  /** @param capacity omit it only if the producers are bounded, for example by a semaphore */
  constructor(capacity = Number.POSITIVE_INFINITY) {
    this.#capacity = capacity
  }

  get size(): number {
    return this.#size
  }

  /** Returns the number of items that a caller has queued. */
  sizeOf(caller: CallerKey): number {
    return this.#queues.get(caller)?.size ?? 0
  }

  /** Appends an item. Returns false, and adds nothing, if the caller has used up its share of the capacity. */
  add(caller: CallerKey, item: T): boolean {
    if (!isWithinShare(this.sizeOf(caller), this.#capacity - this.#size - 1)) return false
    this.#queues.set(caller, (this.#queues.get(caller) ?? new Set<T>()).add(item))
    this.#size++
    return true
  }

  /** Removes an item. Returns false if it is not queued. */
  delete(caller: CallerKey, item: T): boolean {
    const queue = this.#queues.get(caller)
    if (queue?.delete(item) !== true) return false
    if (queue.size === 0) this.#queues.delete(caller)
    this.#size--
    return true
  }

  /** Returns the first item for which `matches` holds, among the oldest of each caller in round-robin order. */
  peek(matches?: (item: T) => boolean): T | undefined {
    for (const queue of this.#queues.values()) {
      const item = queue.values().next().value as T
      if (matches?.(item) !== false) return item
    }
    return undefined
  }

  /** Removes and returns the item that `peek` finds. Its caller moves to the end of the order. */
  take(matches?: (item: T) => boolean): T | undefined {
    for (const [caller, queue] of this.#queues) {
      const item = queue.values().next().value as T
      if (matches?.(item) === false) continue

      this.delete(caller, item)
      // Reinsert the caller's queue, unless it is now empty, to move it to the end of the map.
      const hasMore = this.#queues.delete(caller)
      if (hasMore) this.#queues.set(caller, queue)
      return item
    }
    return undefined
  }
}
