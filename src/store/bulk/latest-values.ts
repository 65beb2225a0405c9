/**
 * Deduplicates state changes for a store that catches up by applying many blocks at once. It collects changes
 * in order and returns the last value of each key, approximately in key order. It uses flat buffers and one
 * native sort, because a Map with a million short keys would cost more than the writes that it saves. All
 * buffers have the same size, so growing never copies them.
 */
import { assert } from '#base/lib/assert.ts'
import { release } from '#base/lib/bytes.ts'

/** Maximum number of changes. The index of a change must fit in 21 bits. */
export const CHANGES_MAX = 2 ** 21
const INDEX_BITS = 21
const FIRST_CHANGES = 4_096
/**
 * Log2 of the buffer size. A row's position consists of its buffer's number and, in this many low bits, its
 * offset in the buffer. A row always fits in one buffer.
 */
const BUFFER_BITS = 22
const BUFFER_BYTES = 2 ** BUFFER_BITS

export interface LatestValue {
  readonly key: Uint8Array
  /** The new value, which is empty if the change deletes the key. */
  readonly value: Uint8Array
  /** The number of changes before this one. */
  readonly index: number
}

export class LatestValues {
  readonly #keyBytes: number

  /** Rows `key ‖ length of the value 1 ‖ value`, one after another. No row crosses two buffers. */
  #buffers: Uint8Array[] = []
  /** Used bytes of the last buffer. */
  #length = BUFFER_BYTES
  /** The position of each row. */
  #starts = new Uint32Array(FIRST_CHANGES)
  #count = 0

  /** @param keyBytes length of every key, at least 8 */
  constructor(keyBytes: number) {
    this.#keyBytes = keyBytes
  }

  count(): number {
    return this.#count
  }

  /** Returns the bytes of memory held until `clear`. */
  bytes(): number {
    return this.#buffers.length * BUFFER_BYTES
  }

  /** Adds changes, given as consecutive rows of `key ‖ length of the value (1 byte) ‖ value`. */
  add(rows: Uint8Array): void {
    // Consecutive rows are copied together. `from` is the start of the rows that are indexed but not copied
    // yet.
    let from = 0
    for (let at = 0; at < rows.length;) {
      const end = at + this.#keyBytes + 1 + (rows[at + this.#keyBytes] as number)
      assert(end <= rows.length, 'packed values must not be truncated')

      // Start a new buffer if this row does not fit into the current one.
      if (this.#length + end - from > BUFFER_BYTES) {
        this.#copy(rows.subarray(from, at))
        this.#buffers.push(new Uint8Array(BUFFER_BYTES))
        this.#length = 0
        from = at
      }

      if (this.#count === this.#starts.length) this.#growStarts()
      this.#starts[this.#count++] = (this.#buffers.length - 1) * BUFFER_BYTES + this.#length + at - from
      at = end
    }

    this.#copy(rows.subarray(from))
  }

  /** Removes all changes and frees the memory. Results of `take` are invalid afterwards. */
  clear(): void {
    for (const buffer of this.#buffers) release(buffer)
    this.#buffers = []
    this.#length = BUFFER_BYTES
    this.#count = 0
  }

  /** Yields the last value of each key. The arrays are views of the buffers. */
  *take(): Generator<LatestValue> {
    const order = this.#order()
    const words = new Uint32Array(order.buffer)

    // Each number of `order` is two little-endian words, and the lowest bits of the low word are the change's index.
    for (let from = 0; from < order.length;) {
      // Find the changes that share one sort prefix.
      const prefixHigh = words[2 * from + 1]
      const prefixLow = (words[2 * from] as number) >>> INDEX_BITS
      let to = from + 1
      while (words[2 * to + 1] === prefixHigh && (words[2 * to] as number) >>> INDEX_BITS === prefixLow) to++

      if (to === from + 1) yield this.#row((words[2 * from] as number) & (CHANGES_MAX - 1))
      else yield* this.#lastOfEach(words, from, to)
      from = to
    }
  }

  /**
   * Returns one number per change, sorted. Each consists of a 43-bit sort prefix, taken from the change's
   * key, and the change's index.
   */
  #order(): BigUint64Array {
    const order = new BigUint64Array(this.#count)
    const words = new Uint32Array(order.buffer)

    // The prefix is the key's first 32 bits, and 11 further bits. For a slot, these come from the start of the slot's
    // own hash, because the slots of one contract share the account hash.
    const furtherAt = this.#keyBytes > 32 ? 32 : 4
    for (let i = 0; i < this.#count; i++) {
      const start = this.#starts[i] as number
      const bytes = this.#buffers[start >>> BUFFER_BITS] as Uint8Array
      const at = start & (BUFFER_BYTES - 1)

      const furtherBits =
        ((bytes[at + furtherAt] as number) << 3) | ((bytes[at + furtherAt + 1] as number) >>> 5)
      words[2 * i] = ((furtherBits << INDEX_BITS) | i) >>> 0
      words[2 * i + 1] =
        (((bytes[at] as number) << 24) |
          ((bytes[at + 1] as number) << 16) |
          ((bytes[at + 2] as number) << 8) |
          (bytes[at + 3] as number)) >>>
        0
    }

    return order.sort()
  }

  /**
   * Yields the last value of each key among changes that share the same sort prefix. These changes are still
   * in their original order.
   */
  *#lastOfEach(words: Uint32Array, from: number, to: number): Generator<LatestValue> {
    const indexes: number[] = []
    for (let i = from; i < to; i++) {
      const index = (words[2 * i] as number) & (CHANGES_MAX - 1)
      const last = indexes.length - 1
      // Let a change replace its predecessor if both have the same key. Usually that leaves a single change.
      if (last >= 0 && this.#compare(indexes[last] as number, index) === 0) indexes[last] = index
      else indexes.push(index)
    }

    // Sort what remains by key. The sort is stable, so the last change of each key stays last.
    if (indexes.length > 1) indexes.sort((a, b) => this.#compare(a, b))
    for (let i = 0; i < indexes.length; i++) {
      const index = indexes[i] as number
      const following = indexes[i + 1]
      if (following === undefined || this.#compare(index, following) !== 0) yield this.#row(index)
    }
  }

  /** Orders the keys of two changes. */
  #compare(a: number, b: number): number {
    const startA = this.#starts[a] as number
    const startB = this.#starts[b] as number
    const bytesA = this.#buffers[startA >>> BUFFER_BITS] as Uint8Array
    const bytesB = this.#buffers[startB >>> BUFFER_BITS] as Uint8Array
    const atA = startA & (BUFFER_BYTES - 1)
    const atB = startB & (BUFFER_BYTES - 1)

    for (let k = 0; k < this.#keyBytes; k++) {
      const difference = (bytesA[atA + k] as number) - (bytesB[atB + k] as number)
      if (difference !== 0) return difference
    }
    return 0
  }

  #row(index: number): LatestValue {
    const bytes = this.#buffers[(this.#starts[index] as number) >>> BUFFER_BITS] as Uint8Array
    const at = (this.#starts[index] as number) & (BUFFER_BYTES - 1)
    const valueAt = at + this.#keyBytes + 1

    return {
      index,
      key: bytes.subarray(at, at + this.#keyBytes),
      value: bytes.subarray(valueAt, valueAt + (bytes[valueAt - 1] as number)),
    }
  }

  #copy(rows: Uint8Array): void {
    this.#buffers.at(-1)?.set(rows, this.#length)
    this.#length += rows.length
  }

  #growStarts(): void {
    assert(this.#count < CHANGES_MAX, 'changes must be flushed before CHANGES_MAX is reached')
    const larger = new Uint32Array(Math.min(2 * this.#starts.length, CHANGES_MAX))
    larger.set(this.#starts)
    this.#starts = larger
  }
}
