/** An index of addresses or storage keys by their hashes. It finds the keys that lie below a trie node. */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'

/** The length of the prefix of a hash that selects its bucket: `0x` and two nibbles. */
const BUCKET_CHARACTERS = 4

export class KeyIndex {
  /** The keys by the prefix of their hash, and then by the whole hash. */
  readonly #buckets = new Map<string, Map<Hex, Hex>>()
  #size = 0

  get size(): number {
    return this.#size
  }

  /** Adds a key, and returns its hash. */
  add(key: Hex, hash: Hex = toHex(keccak256(fromHex(key)))): Hex {
    const start = hash.slice(0, BUCKET_CHARACTERS)
    const bucket = this.#buckets.get(start) ?? new Map<Hex, Hex>()
    if (!bucket.has(hash)) this.#size++
    this.#buckets.set(start, bucket.set(hash, key))
    return hash
  }

  get(hash: Hex): Hex | undefined {
    return this.#buckets.get(hash.slice(0, BUCKET_CHARACTERS))?.get(hash)
  }

  /** Yields the hash and the key of each entry whose hash starts with `path`, which includes the `0x`. */
  *below(path: string): Generator<readonly [hash: Hex, key: Hex]> {
    if (path.length < BUCKET_CHARACTERS) {
      for (const [start, bucket] of this.#buckets) if (start.startsWith(path)) yield* bucket
      return
    }

    for (const entry of this.#buckets.get(path.slice(0, BUCKET_CHARACTERS)) ?? [])
      if (entry[0].startsWith(path)) yield entry
  }
}
