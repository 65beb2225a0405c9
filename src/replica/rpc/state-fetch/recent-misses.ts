/**
 * Decides which of the state keys that a replica lacks are worth fetching: those that calls have missed
 * twice. Most keys of a long tail are read only once, and fetching such a key would cost the node or complete
 * replica more than serving the call. This is the doorkeeper of TinyLFU (Einziger, Friedman and Manes, 2017,
 * section 3.4.2), as a table of fingerprints.
 */

/**
 * The size of the table, which takes 4 MiB at 4 bytes an entry. A key is remembered for about a million
 * further misses.
 */
const ENTRIES = 2 ** 20

/** Remembers keys that were missed once. A collision only delays a fetch, or causes one. */
export class RecentMisses {
  #fingerprints: Int32Array | undefined

  /** Records a miss, and returns whether it is the key's second. A third miss counts as a first one again. */
  isRepeated(key: string): boolean {
    const fingerprints = (this.#fingerprints ??= new Int32Array(ENTRIES))
    const index = hashOf(key, 0x01000193) >>> 12 // the top 20 bits
    const fingerprint = hashOf(key, 0x5bd1e995) | 1 // never 0, which marks an empty entry

    // Forget a repeated key, so that the calls which miss it during its fetch do not each start another.
    const isRepeated = fingerprints[index] === fingerprint
    fingerprints[index] = isRepeated ? 0 : fingerprint
    return isRepeated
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
