/**
 * A map that lives long and gains and loses an entry with each request. A plain Map is costly here. V8 rebuilds its
 * table every few changes, in the generation of the table before. Once that is the old generation, each discarded
 * table keeps its entries alive until a full collection. That was a quarter of a gateway's CPU time (Node 24.21).
 * So this map moves its entries to a young table from time to time.
 */
const DELETES_BETWEEN_MOVES_MIN = 128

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
    if (++this.#deletes < DELETES_BETWEEN_MOVES_MIN + 16 * this.#entries.size) return
    this.#deletes = 0
    this.#entries = new Map(this.#entries)
  }

  /** A copy, in the order of insertion. */
  keys(): K[] {
    return [...this.#entries.keys()]
  }
}
