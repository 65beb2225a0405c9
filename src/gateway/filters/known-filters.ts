/** What this gateway knows of filters: above all where the next answer of each begins. Replicas know it too. */
import { LRUCache } from 'lru-cache'
import type { FilterRecord } from '#link/filter-records.ts'
import type { ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'
import type { Clock } from '#io/clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Pending } from '#gateway/pending/pending.ts'

/** Filters cached at the gateway; evicted ones are reloaded from replicas. */
export const KNOWN_MAX = 16_384
/** Total length of the cached filters' criteria. */
export const CHARACTERS_MAX = 32 * 1024 * 1024
const UNREAD_MS_MAX = gatewayLimits.filterTimeoutMs.value
export interface Place {
  readonly from: ServedPlace
  /** When the answer that ended here was made. */
  readonly atMs: number
  /** The first kept transaction after this place. */
  readonly transaction: number
  /** Transactions that were announced before are not for this reader. */
  readonly sinceMs: number
  /** When this gateway first failed to read a block after this place. */
  stuckAtMs?: number
}

export interface KnownFilter extends Pick<FilterRecord, 'kind' | 'param'> {
  reads: number
  place: Place
}

interface Kept {
  readonly filter: KnownFilter
  readMs: number
  /** Unsubscribes from pending transactions. */
  readonly leave: () => void
}

export class KnownFilters {
  readonly #pending: Pick<Pending, 'want'>
  readonly #clock: Clock
  readonly #filters = new LRUCache<string, Kept>({
    max: KNOWN_MAX,
    maxSize: CHARACTERS_MAX,
    sizeCalculation: ({ filter }) => JSON.stringify(filter.param).length,
    dispose: ({ leave }) => leave(),
  })

  constructor(parts: { readonly pending: Pick<Pending, 'want'>; readonly clock: Clock }) {
    this.#pending = parts.pending
    this.#clock = parts.clock
  }

  /** Undefined also for a filter that was not read for too long. */
  get(id: string): KnownFilter | undefined {
    this.sweep()
    const kept = this.#filters.get(id)
    if (kept === undefined) return undefined
    kept.readMs = this.#clock.nowMs()
    return kept.filter
  }

  put(id: string, filter: KnownFilter): void {
    const leave = filter.kind === 'transactions' ? this.#pending.want() : () => {}
    this.#filters.set(id, { filter, readMs: this.#clock.nowMs(), leave })
    this.sweep()
  }

  drop(id: string): void {
    this.#filters.delete(id)
  }

  /** Drops filters that were not read for too long. */
  sweep(): void {
    for (;;) {
      const [oldest] = this.#filters.rvalues()
      if (oldest === undefined || this.#clock.nowMs() - oldest.readMs < UNREAD_MS_MAX) return
      this.#filters.pop()
    }
  }
}
