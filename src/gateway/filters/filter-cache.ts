/**
 * The gateway's LRU cache of polling filters and their cursors. Replicas store the copy that all gateways
 * share (`records.ts`).
 *
 * Each master numbers the pending transactions that its node announces. That sequence is the master's
 * *stream*, and a transaction's number is its *offset*.
 */
import { LRUCache } from 'lru-cache'
import type { FilterRecord, StreamOffsets } from '#cluster/link/filter-records.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import type { Clock } from '#base/io/clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Pending } from '#gateway/subscriptions/pending.ts'

/** Filters cached at the gateway; evicted ones are reloaded from replicas. */
export const CACHED_FILTERS_MAX = 16_384
/** Total length of the cached filters' criteria. */
export const CHARACTERS_MAX = 32 * 1024 * 1024
const UNREAD_MS_MAX = gatewayLimits.filterTimeoutMs.value

/** The point up to which a filter's changes have been reported. */
export interface FilterCursor {
  /** The head at which the last response ended. */
  readonly from: ServedPosition
  /** When the response that ended at this cursor was built. */
  readonly atMs: number
  /** The offset of the next unreported pending transaction in each master's stream. */
  readonly offsets: StreamOffsets
  /** The index in this gateway's list of pending transactions at which the next poll starts to search. */
  readonly transaction: number
  /** For a master's stream that `offsets` lacks: the time before which its transactions are not reported. */
  readonly sinceMs: number
  /** When this gateway first failed to read a block after this cursor. */
  stuckAtMs?: number
}

export interface CachedFilter extends Pick<FilterRecord, 'kind' | 'param'> {
  /**
   * The version of the filter. It grows by one when a poll begins, and by one more when its response is sent.
   */
  reads: number
  cursor: FilterCursor
}

interface CacheEntry {
  readonly filter: CachedFilter
  /** When the filter was last polled. */
  readMs: number
  /** Unsubscribes from pending transactions. */
  readonly leave: () => void
}

export class FilterCache {
  readonly #pending: Pick<Pending, 'subscribe'>
  readonly #clock: Clock
  readonly #filters = new LRUCache<string, CacheEntry>({
    max: CACHED_FILTERS_MAX,
    maxSize: CHARACTERS_MAX,
    sizeCalculation: ({ filter }) => JSON.stringify(filter.param).length,
    dispose: ({ leave }) => leave(),
  })

  /** The filters that were uninstalled while no replica could record that. */
  readonly ended = new LRUCache<string, true>({ max: CACHED_FILTERS_MAX })

  constructor(deps: { readonly pending: Pick<Pending, 'subscribe'>; readonly clock: Clock }) {
    this.#pending = deps.pending
    this.#clock = deps.clock
  }

  /** Returns a filter and marks it as polled. Returns undefined if it is not cached or has expired. */
  get(id: string): CachedFilter | undefined {
    this.sweep()
    const entry = this.#filters.get(id)
    if (entry === undefined) return undefined

    entry.readMs = this.#clock.nowMs()
    return entry.filter
  }

  /** Caches a filter. A filter of pending transactions subscribes to them for as long as it is cached. */
  put(id: string, filter: CachedFilter): void {
    const leave =
      filter.kind === 'transactions'
        ? this.#pending.subscribe(filter.param === true ? 'full' : 'hash')
        : () => {}
    this.#filters.set(id, { filter, readMs: this.#clock.nowMs(), leave })
    this.sweep()
  }

  drop(id: string): void {
    this.#filters.delete(id)
  }

  /** Evicts the filters that have not been polled within the filter timeout. */
  sweep(): void {
    for (;;) {
      const [oldest] = this.#filters.rvalues()
      if (oldest === undefined || this.#clock.nowMs() - oldest.readMs < UNREAD_MS_MAX) return
      this.#filters.pop()
    }
  }
}
