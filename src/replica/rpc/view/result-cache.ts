/**
 * A byte-bounded LRU cache for encoded blocks and receipts, and for the blocks from which single transactions
 * and receipts are read. Entries are keyed by block hash, so a reorg does not invalidate them.
 */
import { LRUCache } from 'lru-cache'
import type { Meter } from '#io/meter.ts'
import { EncodedResult } from '#rpc/answer.ts'

/** A byte array, or an object that reports its size in memory. */
export type Keepable = Uint8Array | { readonly heldBytes: number }

export interface ResultCache {
  /** The value cached under `key`, or else the result of `make`. Undefined is not cached. */
  get<T extends Keepable>(key: string, make: () => T | undefined): T | undefined
  /** Like `get`, for an encoded result. If the result is not cached, its buffer may be a borrowed one. */
  encoded(key: string, make: () => EncodedResult | undefined): EncodedResult | undefined
  clear(): void
}

/** Overhead of one entry. */
const ENTRY_BYTES = 200
/** An entry larger than 1/SHARE_MAX of the cache is not stored, because it would evict too much. */
const SHARE_MAX = 4

export function createResultCache(bytesMax: number, meter: Meter): ResultCache {
  const lookups = meter.counter(
    'drover_replica_cache_lookups_total',
    'Result cache lookups, for encoded blocks and receipts, by outcome.',
    { outcome: ['hit', 'miss'] },
  )
  const held = meter.additiveGauge('drover_replica_cache_size_bytes', 'Result cache size.')
  // LRUCache needs a positive size. With `bytesMax` 0, nothing fits anyway.
  const entries = new LRUCache<string, Keepable>({ maxSize: Math.max(1, Math.floor(bytesMax)) })

  const fits = (key: string, made: Keepable): boolean => sizeOf(key, made) <= bytesMax / SHARE_MAX
  const keep = (key: string, made: Keepable): void => {
    entries.set(key, made, { size: Math.ceil(sizeOf(key, made)) })
    held.set(entries.calculatedSize)
  }
  const find = (key: string): Keepable | undefined => {
    const found = entries.get(key)
    lookups.add(1, found === undefined ? MISS : HIT)
    return found
  }
  return {
    clear() {
      entries.clear()
      held.set(0)
    },
    get<T extends Keepable>(key: string, make: () => T | undefined): T | undefined {
      const found = find(key)
      if (found !== undefined) return found as T
      const made = make()
      if (made !== undefined && fits(key, made)) keep(key, made)
      return made
    },
    encoded(key, make) {
      const found = find(key)
      if (found !== undefined) return new EncodedResult(found as Uint8Array)
      const made = make()
      if (made === undefined || !fits(key, made.bytes)) return made
      const owned = made.own()
      keep(key, owned.bytes)
      return owned
    },
  }
}
const HIT = { outcome: 'hit' } as const
const MISS = { outcome: 'miss' } as const

/**
 * Includes the key, which can be larger than its entry: a fee history key contains the caller's percentiles.
 */
function sizeOf(key: string, entry: Keepable): number {
  return ENTRY_BYTES + key.length + ('heldBytes' in entry ? entry.heldBytes : entry.byteLength)
}
