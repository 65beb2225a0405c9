/**
 * A lookup of byte strings by their keccak-256 hash. It makes witnesses tamper-proof: an altered node or code
 * has a different hash and is never found.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes } from '#base/lib/bytes.ts'

interface Preimage {
  readonly hash: Uint8Array
  readonly bytes: Uint8Array
  /** The next entry with the same hash prefix. */
  readonly next: Preimage | undefined
}

/** Hashes trie nodes or code as they are added, and finds them by hash. */
export class Preimages {
  /** Keyed by hash prefix, because small integers are much faster map keys than hex strings. */
  readonly #byPrefix = new Map<number, Preimage>()

  constructor(all: readonly Uint8Array[] = []) {
    for (const bytes of all) this.add(bytes)
  }

  add(bytes: Uint8Array): void {
    const hash = keccak256(bytes)
    const prefix = prefixOf(hash)
    this.#byPrefix.set(prefix, { hash, bytes, next: this.#byPrefix.get(prefix) })
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    let found = this.#byPrefix.get(prefixOf(hash))
    while (found !== undefined && !equalBytes(found.hash, hash)) found = found.next
    return found?.bytes
  }
}

/** Returns the first 30 bits of a hash, which fit in a V8 small integer. */
function prefixOf(hash: Uint8Array): number {
  const [a = 0, b = 0, c = 0, d = 0] = hash
  return (a << 22) | (b << 14) | (c << 6) | (d >> 2)
}
