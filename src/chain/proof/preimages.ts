/**
 * Byte strings that are found by their keccak-256. The sender of a witness cannot give a wrong node or code,
 * because a changed one has another hash and is never found.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { equalBytes } from '#lib/bytes.ts'

interface Preimage {
  readonly hash: Uint8Array
  readonly bytes: Uint8Array
  /** Another one whose hash begins with the same bits. */
  readonly next: Preimage | undefined
}

export class Preimages {
  /** Small integers are much faster keys than texts of whole hashes. */
  readonly #byPrefix = new Map<number, Preimage>()

  constructor(all: readonly Uint8Array[]) {
    for (const bytes of all) {
      const hash = keccak256(bytes)
      const prefix = prefixOf(hash)
      this.#byPrefix.set(prefix, { hash, bytes, next: this.#byPrefix.get(prefix) })
    }
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    let found = this.#byPrefix.get(prefixOf(hash))
    while (found !== undefined && !equalBytes(found.hash, hash)) found = found.next
    return found?.bytes
  }
}

/** The first 30 bits. */
function prefixOf(hash: Uint8Array): number {
  const [a = 0, b = 0, c = 0, d = 0] = hash
  return (a << 22) | (b << 14) | (c << 6) | (d >> 2)
}
