/**
 * Trie nodes and code by their hashes. A block has tens of thousands, so they are copied into a few large arrays, and
 * indexed by a number. A map from strings to arrays took half of a comparison's time, for its keys and its garbage.
 *
 * An entry is `hash 32 ‖ length 4 ‖ bytes`. Its key is the first 30 bits of the hash, or the next key that is free.
 */

/** The memory of an entry beyond its bytes. */
export const ENTRY_BYTES = 80
const HASH_BYTES = 32
const HEAD_BYTES = HASH_BYTES + 4
/** The arrays double in size between these. A larger entry has an array of its own. */
const SLAB_BYTES = { min: 2 ** 12, max: 2 ** 17 }
/** The bits of an entry's offset in its slab. The other 15 of a position allow for at least 2 GiB. */
const OFFSET_BITS = 17
const OFFSET_MASK = 2 ** OFFSET_BITS - 1
/** Keys stay below this, so that V8 need not allocate them. */
const KEY_MASK = 2 ** 30 - 1

/** A map from hashes to bytes that only grows. */
export class NodeTable {
  /** The position of each entry, as its slab's index followed by its offset. */
  readonly #positions = new Map<number, number>()
  readonly #slabs: Uint8Array[] = []
  /** The end of the last entry in the last slab. */
  #end = 0
  #bytes = 0

  /** The memory that the entries take. */
  get bytes(): number {
    return this.#bytes
  }

  /** Returns the bytes with this hash, as a view that stays valid, and that keeps its whole slab in memory. */
  get(hash: Uint8Array): Uint8Array | undefined {
    const position = this.#positions.get(this.#keyOf(hash))
    if (position === undefined) return undefined

    const slab = this.#slabAt(position)
    const from = (position & OFFSET_MASK) + HEAD_BYTES
    return slab.subarray(from, from + uint32At(slab, from - 4))
  }

  /** Copies bytes into the table, and returns true unless it had them. The caller must have verified the hash. */
  add(hash: Uint8Array, bytes: Uint8Array): boolean {
    const key = this.#keyOf(hash)
    if (this.#positions.has(key)) return false

    const slab = this.#slabFor(HEAD_BYTES + bytes.length)
    const at = this.#end
    slab.set(hash, at)
    for (let i = 0; i < 4; i++) slab[at + HASH_BYTES + i] = bytes.length >>> (8 * i)
    slab.set(bytes, at + HEAD_BYTES)

    this.#positions.set(key, ((this.#slabs.length - 1) << OFFSET_BITS) | at)
    this.#end += HEAD_BYTES + bytes.length
    this.#bytes += ENTRY_BYTES + bytes.length
    return true
  }

  /** Returns the key of the entry with this hash, or else the key that it would get. */
  #keyOf(hash: Uint8Array): number {
    for (let key = uint32At(hash, 0) & KEY_MASK; ; key = (key + 1) & KEY_MASK) {
      const position = this.#positions.get(key)
      if (position === undefined) return key

      const slab = this.#slabAt(position)
      const at = position & OFFSET_MASK
      let same = 0
      while (same < HASH_BYTES && slab[at + same] === hash[same]) same++
      if (same === HASH_BYTES) return key
    }
  }

  #slabAt(position: number): Uint8Array {
    return this.#slabs[position >>> OFFSET_BITS] as Uint8Array
  }

  /** Returns the last slab, which is a new one unless it has room for this many bytes. */
  #slabFor(length: number): Uint8Array {
    const last = this.#slabs.at(-1)
    if (last !== undefined && this.#end + length <= last.length) return last

    const usual = Math.min(SLAB_BYTES.max, SLAB_BYTES.min * 2 ** this.#slabs.length)
    const slab = new Uint8Array(Math.max(usual, length))
    this.#slabs.push(slab)
    this.#end = 0
    return slab
  }
}

/** The trie nodes of recent blocks. It has two tables, and drops the older one when the newer is half of its size. */
export class NodeCache {
  readonly #bytesMax: number
  #newer = new NodeTable()
  #older = new NodeTable()

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    return this.#newer.get(hash) ?? this.#older.get(hash)
  }

  add(hash: Uint8Array, node: Uint8Array): void {
    if (this.#newer.bytes + node.length > this.#bytesMax / 2) {
      this.#older = this.#newer
      this.#newer = new NodeTable()
    }
    this.#newer.add(hash, node)
  }
}

/** Reads a little-endian integer. The sign bit is set only in a hash, whose key leaves it out. */
function uint32At(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)
  )
}
