/**
 * A two-way set-associative cache of fixed-length keys and values in one typed array, so that neither a
 * lookup nor an insertion allocates. It starts small, because most threads read little, and grows with use up
 * to its limit. Colliding keys only evict each other, so a caller who chooses keys cannot slow it down.
 */
import { assert } from '#base/lib/assert.ts'

const WORD_BYTES = 4
const WAYS = 2
const ENTRIES_MIN = 16
const GROWTH = 4

export interface CacheShape {
  /** Both lengths must be multiples of 4. */
  readonly keyBytes: number
  readonly valueBytes: number
  /** A power of two. */
  readonly entriesMax: number
}

export class FixedCache {
  /** The key of the next `load` or `store`. It must not be all zeros, which marks a free entry. */
  readonly key: Uint8Array
  /** The result of `load`, and the input of `store`. */
  readonly value: Uint8Array
  /** `key` followed by `value`. */
  readonly #entry: Int32Array
  readonly #keyWords: number
  readonly #entryWords: number
  readonly #entriesMax: number
  #words = new Int32Array(0)
  #entries = 0
  /** Insertions since the cache last grew. */
  #stored = 0

  constructor({ keyBytes, valueBytes, entriesMax }: CacheShape) {
    assert(keyBytes % WORD_BYTES === 0 && valueBytes % WORD_BYTES === 0, 'entries must consist of words')
    this.#entryWords = (keyBytes + valueBytes) / WORD_BYTES
    this.#entry = new Int32Array(this.#entryWords)
    this.key = new Uint8Array(this.#entry.buffer, 0, keyBytes)
    this.value = new Uint8Array(this.#entry.buffer, keyBytes)
    this.#keyWords = keyBytes / WORD_BYTES
    this.#entriesMax = entriesMax
    this.#resize(ENTRIES_MIN)
  }

  /** Looks up `key`. If it is cached, fills `value` and returns true. */
  load(): boolean {
    const entry = this.#entry
    const words = this.#words
    const keyWords = this.#keyWords
    const entryWords = this.#entryWords
    for (let way = 0, at = this.#setAt(); way < WAYS; way++, at += entryWords) {
      let i = 0
      while (i < keyWords && words[at + i] === entry[i]) i++
      if (i < keyWords) continue
      for (; i < entryWords; i++) entry[i] = words[at + i] as number
      return true
    }
    return false
  }

  /** Caches `value` under `key`, which must not be cached yet. */
  store(): void {
    if (this.#stored >= this.#entries && this.#entries < this.#entriesMax)
      this.#resize(GROWTH * this.#entries)
    this.#stored = (this.#stored + 1) | 0
    const entry = this.#entry
    const words = this.#words
    // The way is chosen pseudo-randomly, so two keys that share a set soon settle in different ways.
    const at = this.#setAt() + (Math.imul(this.#stored, 0x9e3779b1) >>> 31) * this.#entryWords
    for (let i = 0; i < this.#entryWords; i++) words[at + i] = entry[i] as number
  }

  /** Returns the position of the first entry in the key's set. */
  #setAt(): number {
    const entry = this.#entry
    let hash = 0
    for (let i = 0; i < this.#keyWords; i++) {
      hash = Math.imul(hash ^ (entry[i] as number), 0x9e3779b1)
      hash ^= hash >>> 15
    }
    return ((Math.imul(hash, 0x85ebca6b) >>> 8) & (this.#entries - WAYS)) * this.#entryWords
  }

  /** Discards all entries, which the next reads restore. */
  #resize(entries: number): void {
    this.#entries = Math.min(entries, this.#entriesMax)
    this.#words = new Int32Array(this.#entries * this.#entryWords)
    this.#stored = 0
  }
}
