/**
 * Decides which of the state keys that a replica lacks are worth fetching: those that calls have missed
 * twice. Most keys of a long tail are read only once, and fetching such a key would cost the node or complete
 * replica more than serving the call. This is the doorkeeper of TinyLFU (Einziger, Friedman and Manes, 2017,
 * section 3.4.2), as a table of fingerprints.
 */
import { createPrng } from '#base/lib/prng.ts'

/**
 * The size of the table, which takes 4 MiB at 4 bytes an entry. A key is remembered for about a million
 * further misses.
 */
const ENTRIES = 2 ** 20
/** The number of adjacent entries, any of which may hold a given key. */
const BUCKET_ENTRIES = 4
const EMPTY = 0

/** Remembers keys that were missed once. A collision only delays a fetch, or causes one. */
export class RecentMisses {
  readonly #random = createPrng(0)
  #fingerprints: Int32Array | undefined

  /** Records a miss, and returns whether it is the key's second. A third miss counts as a first one again. */
  isRepeated(key: string): boolean {
    const fingerprints = (this.#fingerprints ??= new Int32Array(ENTRIES))
    const start = (hashOf(key, 0x01000193) >>> 14) * BUCKET_ENTRIES // the top 18 bits select the bucket
    const bucket = fingerprints.subarray(start, start + BUCKET_ENTRIES)
    const fingerprint = hashOf(key, 0x5bd1e995) | 1 // never `EMPTY`

    // Forget a repeated key, so that the calls which miss it during its fetch do not each start another.
    const found = bucket.indexOf(fingerprint)
    if (found >= 0) {
      bucket[found] = EMPTY
      return true
    }

    // Evict a random entry if the bucket is full. With a fixed choice, keys that are always missed in the same
    // order, as by a caller that polls, would evict each other forever.
    const empty = bucket.indexOf(EMPTY)
    bucket[empty >= 0 ? empty : this.#random.between(0, BUCKET_ENTRIES - 1)] = fingerprint
    return false
  }
}

/** Returns a fast, non-cryptographic 32-bit hash. Each multiplier gives a different hash function. */
function hashOf(text: string, multiplier: number): number {
  let hash = 0
  for (let i = 0; i < text.length; i++) {
    hash = Math.imul(hash ^ text.charCodeAt(i), multiplier)
    hash ^= hash >>> 15
  }
  return Math.imul(hash, 0x9e3779b1)
}
