/**
 * A long-lived map for short-lived entries, such as one per request.
 *
 * A plain Map is costly here. V8 rebuilds its table every few changes, in the same heap generation as the
 * previous table. Once that is the old generation, each discarded table keeps its entries alive until a full
 * collection. That took a quarter of a gateway's CPU time (Node 24.21).
 */

/** The map is copied after this many deletes plus `DELETES_PER_ENTRY` for each entry, which amortizes the copy. */
const DELETES_BETWEEN_MOVES_MIN = 128
const DELETES_PER_ENTRY = 16

/** Wraps a Map and periodically copies it, so that its table stays in V8's young generation. */
export class TransientMap<K, V> {
  #entries = new Map<K, V>()
  #deletes = 0

  get size(): number {
    return this.#entries.size
  }

  get(key: K): V | undefined {
    return this.#entries.get(key)
  }

  has(key: K): boolean {
    return this.#entries.has(key)
  }

  set(key: K, value: V): void {
    this.#entries.set(key, value)
  }

  delete(key: K): void {
    this.#entries.delete(key)
    this.#deletes++
    if (this.#deletes < DELETES_BETWEEN_MOVES_MIN + DELETES_PER_ENTRY * this.#entries.size) return

    this.#deletes = 0
    this.#entries = new Map(this.#entries)
  }

  /** Returns a copy of the keys, in insertion order. */
  keys(): K[] {
    return [...this.#entries.keys()]
  }
}
