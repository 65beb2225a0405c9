/**
 * A map with a size limit that approximates LRU. It has two generations, each with at most half of the bytes. When
 * the young one is full, the old one is dropped.
 */

/** Memory overhead of one entry. */
const ENTRY_BYTES = 256

/** Holds values by key, in at most `bytesMax` bytes. */
export class Generations<T> {
  readonly bytesMax: number
  readonly #bytesOf: (value: T) => number

  #young = new Map<string, T>()
  #old = new Map<string, T>()
  #youngBytes = 0
  #oldBytes = 0

  constructor(bytesMax: number, bytesOf: (value: T) => number) {
    this.bytesMax = bytesMax
    this.#bytesOf = bytesOf
  }

  /** The bytes in use. An entry that is in both generations counts twice. */
  get bytes(): number {
    return this.#youngBytes + this.#oldBytes
  }

  /** Returns the value, or undefined. An entry that is only in the old generation is copied to the young one. */
  get(key: string): T | undefined {
    const young = this.#young.get(key)
    const value = young ?? this.#old.get(key)
    if (young === undefined && value !== undefined) this.set(key, value)
    return value
  }

  /** Stores a value, unless it is larger than a whole generation. */
  set(key: string, value: T): void {
    // Count two bytes for each character of the key, which is the most that a string takes.
    const bytes = ENTRY_BYTES + 2 * key.length + this.#bytesOf(value)
    if (bytes > this.bytesMax / 2) return

    if (this.#youngBytes + bytes > this.bytesMax / 2) this.#age()
    this.#young.set(key, value)
    this.#youngBytes += bytes
  }

  clear(): void {
    this.#age()
    this.#age()
  }

  /** Drops the old generation, makes the young one old, and starts an empty young one. */
  #age(): void {
    this.#old = this.#young
    this.#oldBytes = this.#youngBytes
    this.#young = new Map()
    this.#youngBytes = 0
  }
}
