/**
 * A diff layer: the state changes of one block that is already served but not yet merged into the state
 * tables.
 *
 * Its sorted keys are in the `changes` table, like those of every block. They are *tagged*: a byte for the
 * kind (account or slot) precedes the hashed key. Its values form one list in the same order, stored in
 * `meta`. With sizes in bytes, each item is `length 1 ‖ value after ‖ length 1 ‖ value before ‖ length 1 ‖
 * preimage`. Only a *partial-state* store, one that started without a state, fills in the values before. Only
 * a store with the full state fills in the preimages, which are the unhashed keys of slots.
 */
import { assertStored } from '#base/lib/assert.ts'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { partKey, appendParts, removeParts } from '#store/parts.ts'
import { taggedBytes } from '#store/rows/rows.ts'

/**
 * The key prefix of the value lists. It sorts after all other keys of `meta`, so that the lists can be
 * appended.
 */
const PREFIX = utf8('diff-layer')
/** The length of a value list's header: `count 4 ‖ key bytes 4 ‖ value bytes 4 ‖ undone 4`. */
const SIZES_BYTES = 16

/** The sizes of one block's list. They precede the list, so that a reader allocates once. */
export interface Sizes {
  readonly count: number
  readonly keyBytes: number
  /**
   * The number of blocks that the store had undone when the list was written. It distinguishes the list from
   * one that replaces it under the same block number. The block hash would not do: if the feed loses a block
   * and then heals the gap, the same block comes with different changes.
   */
  readonly undone: number
}

/** Stores the value list of a block's diff layer. */
export function putValues(
  tx: WriteTx,
  block: number,
  { count, keyBytes, undone }: Sizes,
  values: Uint8Array,
): void {
  appendParts(
    tx,
    'meta',
    prefixOf(block),
    concatBytes(...[count, keyBytes, values.length, undone].map(u32), values),
  )
}

export function removeValues(tx: WriteTx, block: number): void {
  removeParts(tx, 'meta', prefixOf(block))
}

/** An immutable copy of one diff layer in this thread's memory. */
export class DiffLayer {
  readonly number: number
  readonly count: number
  readonly #undone: number

  readonly #keys: Uint8Array
  readonly #values: Uint8Array
  /** The offset of each change in `#keys` and in `#values`. */
  readonly #keyAt: Uint32Array
  readonly #valueAt: Uint32Array

  /**
   * A Bloom filter with at least one word per key, since most reads are of keys that the block did not
   * change.
   */
  readonly #filter: Int32Array

  constructor(tx: Pick<ReadTx, 'get'>, number: number) {
    const sizes = readSizes(tx, number)
    this.#undone = getU32(sizes, 12)
    this.number = number
    this.count = getU32(sizes, 0)

    const keys = readRows(tx, 'changes', u32(number), getU32(sizes, 4))
    const values = readRows(tx, 'meta', prefixOf(number), SIZES_BYTES + getU32(sizes, 8))
    this.#keys = keys
    this.#values = values

    // Record the offsets of each change and fill the filter, whose length is the next power of two above the count.
    const filter = new Int32Array(2 ** (32 - Math.clz32(this.count)))
    this.#filter = filter
    this.#keyAt = new Uint32Array(this.count)
    this.#valueAt = new Uint32Array(this.count)
    for (let i = 0, keyAt = 0, valueAt = SIZES_BYTES; i < this.count; i++) {
      this.#keyAt[i] = keyAt
      this.#valueAt[i] = valueAt

      const hash = hashOfKey(keys, keyAt)
      const word = hash & (filter.length - 1)
      filter[word] = (filter[word] as number) | bitsOf(hash)

      keyAt += taggedBytes(keys, keyAt)
      valueAt = skipValue(values, skipValue(values, skipValue(values, valueAt)))
    }
  }

  /**
   * Reports whether `tx` has this same layer, and not one that replaced it after an undo. `tx` must have a
   * diff layer with this block number.
   */
  isIn(tx: Pick<ReadTx, 'get'>): boolean {
    return getU32(readSizes(tx, this.number), 12) === this.#undone
  }

  /**
   * Returns the index of a tagged key, or -1 if the block did not change it. `hash` is the key's {@link
   * hashOfKey}.
   */
  find(tagged: Uint8Array, hash: number): number {
    const bits = bitsOf(hash)
    if (((this.#filter[hash & (this.#filter.length - 1)] as number) & bits) !== bits) return -1

    const i = this.firstFrom(tagged)
    return i < this.count && this.#compare(i, tagged) === 0 ? i : -1
  }

  /** Returns the index of the first key at or after `tagged`, or `count` if there is none. */
  firstFrom(tagged: Uint8Array): number {
    let low = 0
    for (let high = this.count; low < high;) {
      const middle = (low + high) >>> 1
      if (this.#compare(middle, tagged) < 0) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns the {@link hashOfKey} of change `i`. */
  hash(i: number): number {
    return hashOfKey(this.#keys, this.#keyAt[i] as number)
  }

  /** Returns the tagged key of change `i`. */
  key(i: number): Uint8Array {
    const at = this.#keyAt[i] as number
    return this.#keys.subarray(at, at + taggedBytes(this.#keys, at))
  }

  /** Returns the value after change `i` in its stored encoding, which is empty for an absent key. */
  after(i: number): Uint8Array {
    return this.#value(this.#valueAt[i] as number)
  }

  /** Returns the value before change `i`. Only a partial-state store records it. */
  before(i: number): Uint8Array {
    return this.#value(skipValue(this.#values, this.#valueAt[i] as number))
  }

  /** Returns the unhashed key of a slot that change `i` sets to a non-zero value, if the layer has it. */
  preimage(i: number): Uint8Array | undefined {
    const key = this.#value(skipValue(this.#values, skipValue(this.#values, this.#valueAt[i] as number)))
    return key.length > 0 ? key : undefined
  }

  #value(at: number): Uint8Array {
    return this.#values.subarray(at + 1, skipValue(this.#values, at))
  }

  /**
   * Compares key `i` with `tagged`. Lengths need no check, because keys of different lengths differ in their
   * tags.
   */
  #compare(i: number, tagged: Uint8Array): number {
    for (let k = 0, at = this.#keyAt[i] as number; k < tagged.length; k++, at++) {
      const order = (this.#keys[at] as number) - (tagged[k] as number)
      if (order !== 0) return order
    }
    return 0
  }
}

/**
 * Hashes a tagged key from four bytes of its account hash and its own last four bytes. A collision only
 * costs a binary search, or an entry of the state cache.
 */
export function hashOfKey(bytes: Uint8Array, at: number): number {
  const end = at + taggedBytes(bytes, at)
  const mixed = Math.imul(Math.imul(getU32(bytes, at + 17), 0x9e3779b1) ^ getU32(bytes, end - 4), 0x85ebca6b)
  return mixed ^ (mixed >>> 16)
}

/** Returns the three bits that a key's hash sets in its word of the Bloom filter. */
function bitsOf(hash: number): number {
  return (1 << (hash >>> 17)) | (1 << (hash >>> 22)) | (1 << (hash >>> 27))
}

/** Returns the offset after the length-prefixed value at `at`. */
function skipValue(values: Uint8Array, at: number): number {
  return at + 1 + (values[at] as number)
}

function readSizes(tx: Pick<ReadTx, 'get'>, block: number): Uint8Array {
  return readRows(tx, 'meta', prefixOf(block), SIZES_BYTES)
}

function prefixOf(block: number): Uint8Array {
  return concatBytes(PREFIX, u32(block))
}

/** Reads the first `length` bytes of the numbered rows under a prefix. */
function readRows(
  tx: Pick<ReadTx, 'get'>,
  table: 'changes' | 'meta',
  prefix: Uint8Array,
  length: number,
): Uint8Array {
  const out = new Uint8Array(length)
  for (let part = 0, at = 0; at < length; part++) {
    const row = tx.get(table, partKey(prefix, part))
    assertStored(row !== undefined, 'all rows of a diff layer must be stored')
    out.set(row.subarray(0, length - at), at)
    at += row.length
  }
  return out
}
