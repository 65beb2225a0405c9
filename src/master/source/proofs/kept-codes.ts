/**
 * Caches the code that recent blocks have run, so that each is fetched once. Evicts the least recently used.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { type Hex, toHex } from '#lib/bytes.ts'

/** Size of the LRU cache of contract code. */
const BYTES_MAX = 64 * 1024 * 1024

export interface KeptCodes {
  has(codeHash: Hex): boolean
  keep(codes: readonly Uint8Array[]): void
  /** The cached codes among these hashes. */
  of(codeHashes: readonly Hex[]): readonly Uint8Array[]
}

export function createKeptCodes(bytesMax = BYTES_MAX): KeptCodes {
  /** In the order of their last use. */
  const byHash = new Map<Hex, Uint8Array>()
  let bytes = 0
  return {
    has: (codeHash) => byHash.has(codeHash),
    keep(codes) {
      for (const code of codes) {
        const hash = toHex(keccak256(code))
        if (!byHash.has(hash)) bytes += code.length
        byHash.set(hash, code)
      }
      for (const [hash, code] of byHash) {
        if (bytes <= bytesMax) break
        byHash.delete(hash)
        bytes -= code.length
      }
    },
    of: (codeHashes) =>
      [...new Set(codeHashes)].flatMap((hash) => {
        const code = byHash.get(hash)
        if (code === undefined) return []
        byHash.delete(hash)
        byHash.set(hash, code)
        return [code]
      }),
  }
}
