/**
 * Marks the byte arrays that a cache owns and never changes. A gzip response compresses such an array once, and keeps its
 * deflate blocks for as long as the array lives. The cache is told their size, so that they count against its limit.
 *
 * A mark belongs to one `Uint8Array` object, so a copy or a `subarray` of it has none.
 */

/** An array's compressed form, which can be joined with others into one gzip member. */
export interface Deflated {
  /** Deflate blocks (RFC 1951) that refer to no earlier bytes, are not final, and end at a byte boundary. */
  readonly blocks: Uint8Array
  /** The CRC-32 of the uncompressed bytes. */
  readonly crc: number
  /** The factor by which the uncompressed bytes shift the CRC of those before them, as in zlib's `crc32_combine_gen`. */
  readonly crcShift: number
}

export interface CacheMark {
  /** A promise while the array is being compressed. */
  deflated: Deflated | Promise<Deflated> | undefined
  /** True once a caller that could have taken gzip has been sent the array. */
  wasSent: boolean
  readonly onGrowth: (addedBytes: number) => void
}

const marks = new WeakMap<Uint8Array, CacheMark>()

/**
 * Marks `bytes` as cached. Pass that very array as a part of each response.
 *
 * @param onGrowth called at most once, when the array begins to keep `addedBytes` more in memory. The entry may have been
 * evicted by then.
 */
export function markCached(bytes: Uint8Array, onGrowth: (addedBytes: number) => void): void {
  marks.set(bytes, { deflated: undefined, wasSent: false, onGrowth })
}

/** Returns the mark of an array, or undefined if no cache owns it. */
export function cacheMarkOf(bytes: Uint8Array): CacheMark | undefined {
  return marks.get(bytes)
}
