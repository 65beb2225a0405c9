/**
 * Estimates the bytes that a transaction takes in a batch on L1, from its length under FastLZ (OP stack specification,
 * Fjord: "L1-Cost fees"). The estimate is part of consensus, so matches are chosen exactly as FastLZ level 1 does.
 */

/** The coefficients of the specification's linear model and its minimum result, in millionths of a byte. */
const INTERCEPT = -42_585_600
const PER_BYTE = 836_500
const SIZE_MIN = 100_000_000

/**
 * Estimates a transaction's compressed size, in millionths of a byte.
 *
 * @param raw the encoded transaction
 */
export function estimatedSize(raw: Uint8Array): bigint {
  return BigInt(Math.max(SIZE_MIN, INTERCEPT + PER_BYTE * fastLzLength(raw)))
}

/** The size of the hash table, and one more than the greatest distance of a match. */
const WINDOW = 8_192
/** No match begins in the last 14 bytes, or reaches into the last 5. */
const UNSEARCHED_BYTES = 14
const UNMATCHED_BYTES = 5

/**
 * The last position of each hash. The table is reused, because allocating one costs more than searching a
 * transaction.
 */
const lastSeen = new Uint32Array(WINDOW)

/** Computes the length that FastLZ level 1 would compress the bytes to, without producing the output. */
function fastLzLength(bytes: Uint8Array): number {
  lastSeen.fill(0)
  let length = 0
  let literalsFrom = 0

  for (let at = 2; at < bytes.length - UNSEARCHED_BYTES;) {
    const distance = at - remember(bytes, at)
    if (distance >= WINDOW || tripleAt(bytes, at) !== tripleAt(bytes, at - distance)) {
      at++
      continue
    }

    // Extend the match of three bytes as far as possible, and count it with the literals before it.
    let end = at + 3
    while (end < bytes.length - UNMATCHED_BYTES && bytes[end] === bytes[end - distance]) end++
    length += literalsLength(at - literalsFrom) + matchLength(end - at)

    remember(bytes, end - 2)
    remember(bytes, end - 1)
    at = end
    literalsFrom = end
  }

  return length + literalsLength(bytes.length - literalsFrom)
}

/** Enters a position into the table, and returns the one that it replaces. */
function remember(bytes: Uint8Array, at: number): number {
  const hash = Math.imul(tripleAt(bytes, at), 2_654_435_769) >>> 19
  const before = lastSeen[hash] as number
  lastSeen[hash] = at
  return before
}

function tripleAt(bytes: Uint8Array, at: number): number {
  return (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16)
}

/** Returns the encoded length of `count` literals. Each run of up to 32 literals has one byte before it. */
function literalsLength(count: number): number {
  return count + Math.ceil(count / 32)
}

/**
 * Returns the encoded length of a match. A match of up to 8 bytes takes 2, a longer one 3, and each further
 * 262 bytes take 3 more.
 */
function matchLength(count: number): number {
  return 3 * Math.floor((count - 3) / 262) + ((count - 3) % 262 < 6 ? 2 : 3)
}
