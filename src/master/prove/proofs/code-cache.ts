/**
 * An LRU cache of the contract code that recent blocks ran, bounded in bytes, so that each contract is
 * fetched only once.
 */
import { LRUCache } from 'lru-cache'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'

/** Size of the LRU cache of contract code. */
const BYTES_MAX = 64 * 1024 * 1024

export interface CodeCache {
  has(codeHash: Hex): boolean
  add(codes: readonly Uint8Array[]): void
  /** Returns the cached code for these hashes and marks it as recently used. */
  getMany(codeHashes: readonly Hex[]): readonly Uint8Array[]
}

export function createCodeCache(bytesMax = BYTES_MAX): CodeCache {
  const byHash = new LRUCache<Hex, Uint8Array>({
    maxSize: bytesMax,
    sizeCalculation: (code) => Math.max(1, code.length),
  })

  return {
    has: (codeHash) => byHash.has(codeHash),
    add(codes) {
      for (const code of codes) byHash.set(toHex(keccak256(code)), code)
    },
    getMany: (codeHashes) => [...new Set(codeHashes)].flatMap((hash) => byHash.get(hash) ?? []),
  }
}
