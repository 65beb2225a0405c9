/**
 * A byte-bounded LRU cache for encoded blocks, receipts and logs, and for the blocks from which single transactions
 * and receipts are read. Entries are keyed by block hash, so a reorg does not invalidate them.
 */
import { LRUCache } from 'lru-cache'
import type { Meter } from '#base/io/meter.ts'
import { markCached } from '#base/lib/cached-bytes.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'

/** A byte array, or an object that reports its size in memory. */
export type Cacheable = Uint8Array | { readonly heldBytes: number } | CachedJson

/** JSON text that responses contain without a copy. Its compressed form is kept with it, and counts as well. */
export interface CachedJson {
  readonly json: Uint8Array
  /** Where each element of a list starts, followed by the length of the text. Empty for other JSON. */
  readonly offsets?: Uint32Array
}

export interface ResultCache {
  /**
   * Returns the value cached under `key`, or else calls `make` and caches its result. Undefined is not
   * cached.
   */
  get<T extends Cacheable>(key: string, make: () => T | undefined): T | undefined
  /**
   * Like `get`, for an encoded result, which is cached as a `CachedJson`. If the result is too large to cache,
   * its buffer may be borrowed from a pool, and the caller must free it.
   *
   * @param make may fill `offsets`
   */
  encoded(key: string, make: (offsets: number[]) => EncodedResult | undefined): EncodedResult | undefined
  /**
   * Caches a value that could not be made inside `get`, for example because computing it yields between time
   * slices.
   */
  set(key: string, value: Cacheable): void
  /**
   * Counts a miss of an index of up to `heldBytes`, and returns true if the caller should build it. That is at every second
   * miss, because a single caller would not gain from it, and a build may be cancelled or evicted. It is never if the index
   * would not fit.
   */
  shouldIndex(key: string, heldBytes: number): boolean
  clear(): void
}

/**
 * The size of a compute thread's cache. Its largest entry must hold the index of the keys that a full block changes
 * (methods/recent-changes.ts). The fee history of 1,024 blocks takes 5 MB.
 */
export const COMPUTE_CACHE_BYTES = 48_000_000
/** Overhead of one entry. */
const ENTRY_BYTES = 200
/** An entry larger than 1/SHARE_MAX of the cache is not stored, because it would evict too much. */
const SHARE_MAX = 4
/** The most indexes whose first miss is remembered. */
const MISSED_MAX = 1_024

export function createResultCache(bytesMax: number, meter: Meter): ResultCache {
  const lookups = meter.counter(
    'drover_replica_cache_lookups_total',
    'Result cache lookups, for encoded blocks, receipts and logs, by outcome.',
    { outcome: ['hit', 'miss'] },
  )
  const held = meter.additiveGauge('drover_replica_cache_size_bytes', 'Result cache size.')
  // LRUCache needs a positive size. With `bytesMax` 0, nothing fits anyway.
  const entries = new LRUCache<string, Cacheable>({ maxSize: Math.max(1, Math.floor(bytesMax)) })
  const missedOnce = new LRUCache<string, true>({ max: MISSED_MAX })

  const fits = (key: string, value: Cacheable): boolean => sizeOf(key, value) <= bytesMax / SHARE_MAX
  const store = (key: string, value: Cacheable, addedBytes: number): void => {
    // Delete the entry first, because LRUCache keeps the size of a value that is set again.
    entries.delete(key)
    entries.set(key, value, { size: Math.ceil(sizeOf(key, value) + addedBytes) })
    held.set(entries.calculatedSize)
  }
  const insert = (key: string, value: Cacheable): void => {
    store(key, value, 0)
    if ('json' in value)
      markCached(value.json, (addedBytes) => {
        if (entries.peek(key) === value) store(key, value, addedBytes)
      })
  }
  const find = (key: string): Cacheable | undefined => {
    const found = entries.get(key)
    lookups.add(1, found === undefined ? MISS : HIT)
    return found
  }

  return {
    set(key, value) {
      if (fits(key, value)) insert(key, value)
    },
    shouldIndex(key, heldBytes) {
      if (!fits(key, { heldBytes })) return false
      if (missedOnce.delete(key)) return true

      missedOnce.set(key, true)
      return false
    },
    clear() {
      entries.clear()
      held.set(0)
    },
    get<T extends Cacheable>(key: string, make: () => T | undefined): T | undefined {
      const found = find(key)
      if (found !== undefined) return found as T

      const value = make()
      if (value !== undefined && fits(key, value)) insert(key, value)
      return value
    },
    encoded(key, make) {
      const found = find(key)
      if (found !== undefined) return new EncodedResult((found as CachedJson).json)

      const listed: number[] = []
      const result = make(listed)
      const offsets = Uint32Array.from(listed)
      if (result === undefined || !fits(key, { json: result.bytes, offsets })) return result

      const owned = result.detach()
      insert(key, { json: owned.bytes, offsets })
      return owned
    },
  }
}

const HIT = { outcome: 'hit' } as const
const MISS = { outcome: 'miss' } as const

/**
 * Returns the memory that an entry takes. It includes the key, which can be larger than the value: a fee
 * history key contains the caller's percentiles.
 */
function sizeOf(key: string, entry: Cacheable): number {
  const overhead = ENTRY_BYTES + key.length
  if ('json' in entry) return overhead + entry.json.length + (entry.offsets?.byteLength ?? 0)
  return overhead + ('heldBytes' in entry ? entry.heldBytes : entry.byteLength)
}
