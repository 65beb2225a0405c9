/**
 * Applies the size limit of the state history *window*, which `--state-history` sets as a length, a size or
 * both. It also reports to the operator if a low disk makes the history shorter than that.
 *
 * While the disk is low, a history with a size limit stops growing. It is not shrunk, because LMDB reuses
 * freed pages but never returns them to the file system.
 */
import type { Horizon } from '#base/lib/options.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import type { ApplierMetrics, ReplicaCondition } from '#replica/sync/metrics.ts'
import type { Store } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { oldestRetained, type Reads } from './state-history.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'

/**
 * The size to which a history may grow even on a low disk. A small chain needs no more for its whole window.
 */
export const LOW_DISK_BYTES_MIN = 256e6

export interface HistoryLimitDeps {
  readonly store: Pick<Store, 'historyBytes'>
  readonly metrics: Pick<ApplierMetrics, 'historyBlocks' | 'historyBytes'>
  readonly conditions?: Pick<Conditions<ReplicaCondition>, 'set'> | undefined
  /** Returns true while less than `--min-free-disk` is free. */
  readonly isDiskLow?: (() => boolean) | undefined
}

export class HistoryLimit {
  readonly #horizon: Horizon
  readonly #deps: HistoryLimitDeps
  /** The size of the history when the disk became low. */
  #lowDiskBytes: number | undefined

  constructor(horizon: Horizon, deps: HistoryLimitDeps) {
    this.#horizon = horizon
    this.#deps = deps
  }

  /**
   * Returns the oldest block whose state is to be kept, and updates the condition `replica/short-history`.
   *
   * @param sealed set if the store serves sealed segments. A low disk then stops those from growing instead.
   */
  oldest(storeView: Reads, sealed?: StoreView['sealed']): number {
    const { store, conditions, isDiskLow } = this.#deps
    const horizon = this.#horizon
    const intended = oldestRetained(horizon, storeView, store.historyBytes)

    const isLimited = sizeLimitOf(horizon) !== undefined && sealed === undefined && isDiskLow?.() === true
    if (!isLimited) {
      this.#lowDiskBytes = undefined
      conditions?.set('replica/short-history', false)
      return intended
    }

    // Limit the history to the size that it had when the disk became low.
    const bytes = store.historyBytes()
    this.#lowDiskBytes ??= Math.max(bytes, LOW_DISK_BYTES_MIN)
    const oldest = oldestRetained({ kind: 'bytes', bytes: this.#lowDiskBytes }, storeView, () => bytes)

    const blocks = storeView.heads.head.number - oldest
    if (oldest > intended) conditions?.set('replica/short-history', true, { blocks, bytes })
    return Math.max(intended, oldest)
  }

  updateMetrics({ heads, historyFrom }: Reads): void {
    const { store, metrics } = this.#deps
    metrics.historyBlocks.set(heads.head.number - historyFrom)
    metrics.historyBytes.set(store.historyBytes())
  }
}
