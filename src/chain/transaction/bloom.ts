/**
 * The logs bloom (Yellow Paper §4.3.1): a 2,048-bit filter with three bits set for each log address and
 * topic.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { equalBytes } from '#lib/bytes.ts'
import type { Log } from './receipt.ts'

export const BLOOM_BYTES = 256

/** keccak-256, possibly with a cache. */
type Hash = (value: Uint8Array) => Uint8Array

/** Computes the 256-byte bloom of a list of logs. */
export function logsBloom(logs: readonly Log[], hash: Hash = keccak256): Uint8Array {
  const bloom = new Uint8Array(BLOOM_BYTES)
  addLogs(bloom, logs, hash)
  return bloom
}

/**
 * Sets the bits for the logs' addresses and topics in `bloom`.
 *
 * @param also a second bloom in which to set the same bits
 */
export function addLogs(bloom: Uint8Array, logs: readonly Log[], hash: Hash, also = bloom): void {
  const add = (byte: number, bit: number): boolean => {
    bloom[byte] = (bloom[byte] as number) | bit
    also[byte] = (also[byte] as number) | bit
    return true
  }
  for (const log of logs) {
    forBits(hash(log.address), add)
    for (const topic of log.topics) forBits(hash(topic), add)
  }
}

/** Tests a bloom for a log address or topic. False positives are possible; false negatives are not. */
export function bloomMayContain(bloom: Uint8Array, value: Uint8Array): boolean {
  return forBits(keccak256(value), (byte, bit) => ((bloom[byte] as number) & bit) !== 0)
}

const CACHE_SLOTS = 1_024

/**
 * Creates a keccak-256 function that caches recent inputs, because half of the addresses and topics in a
 * block's logs occur many times.
 */
export function cachingKeccak(): Hash {
  const known = new Map<number, { readonly value: Uint8Array; readonly hash: Uint8Array }>()
  return (value) => {
    const n = value.length
    // The last two bytes vary most in addresses, padded addresses and hashes.
    const slot = (((value[n - 2] as number) << 8) | (value[n - 1] as number)) % CACHE_SLOTS
    const entry = known.get(slot)
    if (entry !== undefined && equalBytes(entry.value, value)) return entry.hash
    const hash = keccak256(value)
    known.set(slot, { value, hash })
    return hash
  }
}

function forBits(hash: Uint8Array, visit: (byte: number, bit: number) => boolean): boolean {
  for (let i = 0; i < 6; i += 2) {
    const index = (((hash[i] as number) << 8) | (hash[i + 1] as number)) & 2047
    if (!visit(BLOOM_BYTES - 1 - (index >> 3), 1 << (index & 7))) return false
  }
  return true
}
