/**
 * The logs bloom (Yellow Paper §4.3.1): a 2,048-bit filter with three bits set for each log address and
 * topic.
 */
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import type { Log } from './receipt.ts'

export const BLOOM_BYTES = 256

/** Computes the 256-byte bloom of a list of logs. */
export function logsBloom(logs: readonly Log[]): Uint8Array {
  const bloom = new Uint8Array(BLOOM_BYTES)
  addLogs(bloom, logs)
  return bloom
}

/**
 * Sets the bits for the logs' addresses and topics in `bloom`.
 *
 * @param also a second bloom in which to set the same bits
 */
export function addLogs(bloom: Uint8Array, logs: readonly Log[], also = bloom): void {
  for (const { address, topics } of logs) {
    add(bloom, also, address)
    for (const topic of topics) add(bloom, also, topic)
  }
}

function add(bloom: Uint8Array, also: Uint8Array, value: Uint8Array): void {
  const from = cachedHashAt(value)
  for (let at = from; at < from + HASH_BYTES; at += 2) {
    const byte = byteOf(cache, at)
    const bit = bitOf(cache, at)
    bloom[byte] = (bloom[byte] as number) | bit
    also[byte] = (also[byte] as number) | bit
  }
}

/** Tests a bloom for a log address or topic. False positives are possible; false negatives are not. */
export function bloomMayContain(bloom: Uint8Array, value: Uint8Array): boolean {
  const from = cachedHashAt(value)
  for (let at = from; at < from + HASH_BYTES; at += 2)
    if (((bloom[byteOf(cache, at)] as number) & bitOf(cache, at)) === 0) return false
  return true
}

/**
 * Returns the index of the bloom's byte for the pair of hash bytes at `at`. The pair's low 11 bits select one
 * bit of the bloom.
 */
function byteOf(hash: Uint8Array, at: number): number {
  return BLOOM_BYTES - 1 - ((((hash[at] as number) & 7) << 5) | ((hash[at + 1] as number) >> 3))
}

/** Returns the mask of the selected bit within that byte. */
function bitOf(hash: Uint8Array, at: number): number {
  return 1 << ((hash[at + 1] as number) & 7)
}

/** A bloom uses only this many bytes of a hash. */
const HASH_BYTES = 6
const VALUE_BYTES_MAX = 32
/**
 * The offset of the value in a cache entry. An entry is `hash (6 bytes) ‖ length of the value plus one, or 0
 * if unused (1 byte) ‖ value`.
 */
const VALUE_AT = HASH_BYTES + 1
const ENTRY_BYTES = VALUE_AT + VALUE_BYTES_MAX
const ENTRIES = 4_096
/** A direct-mapped cache of hashes, because the same contracts and event signatures occur in every block. */
const cache = new Uint8Array(ENTRIES * ENTRY_BYTES)

/** Returns the offset in `cache` of the first bytes of a value's hash, which are valid until the next call. */
function cachedHashAt(value: Uint8Array): number {
  const { length } = value
  // Index the cache by the last two bytes, because they vary most in addresses, padded addresses and hashes.
  const at = ((((value[length - 2] ?? 0) << 8) | (value[length - 1] ?? 0)) % ENTRIES) * ENTRY_BYTES

  let same = 0
  while (same < length && cache[at + VALUE_AT + same] === value[same]) same++
  if (same === length && cache[at + HASH_BYTES] === length + 1) return at

  // On a miss, replace the entry. If the value is too long to store, the entry holds its hash but is marked
  // as unused.
  const hash = transientKeccak256(value)
  for (let i = 0; i < HASH_BYTES; i++) cache[at + i] = hash[i] as number
  const fits = length <= VALUE_BYTES_MAX
  cache[at + HASH_BYTES] = fits ? length + 1 : 0
  if (fits) cache.set(value, at + VALUE_AT)
  return at
}
