/**
 * Applies the size limit of the state history *window*, which `--state-history` sets as a length, a size or
 * both. It also reports to the operator if the history is shorter than intended.
 *
 * While the disk is low, a history with a size limit stops growing. It is not shrunk, because LMDB reuses
 * freed pages but never returns them to the file system.
 */
import type { Horizon } from '#base/lib/options.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import type { ApplierMetrics, ReplicaCondition } from '#replica/sync/metrics.ts'
import type { Store } from '#store/store.ts'
import { oldestRetained, type Reads, sizeLimitOf } from './state-history.ts'

/**
 * The size to which a history may grow even on a low disk. A small chain needs no more for its whole window.
 */
export const LOW_DISK_BYTES_MIN = 256e6
/**
 * Once the history has its intended length again, `replica/short-history` clears only below this share of the
 * size limit. The margin is needed because history is freed many blocks at a time, so its size fluctuates.
 */
const FULL_WINDOW_SHARE = 0.9
/**
 * The share of the size limit below which that condition clears while the history is still shorter than
 * intended.
 */
const PARTIAL_WINDOW_SHARE = 0.5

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

  /** Returns the oldest block whose state is to be kept, and updates the condition `replica/short-history`. */
  oldest(storeView: Reads): number {
    const { store, conditions, isDiskLow } = this.#deps
    const horizon = this.#horizon
    const configured = sizeLimitOf(horizon)
    if (configured === undefined) return oldestRetained(horizon, storeView, store.historyBytes)

    // While the disk is low, limit the history to the size that it had when the disk became low.
    const bytes = store.historyBytes()
    if (isDiskLow?.()) this.#lowDiskBytes ??= Math.max(bytes, LOW_DISK_BYTES_MIN)
    else this.#lowDiskBytes = undefined
    const bytesMax = Math.min(configured, this.#lowDiskBytes ?? configured)

    // Compute the oldest block that the operator intends to keep. With `10000,32GB` that is 10,000 blocks
    // back, and the size is only a cap. With `32GB` alone, the size itself is the intent.
    const isSizeAlone = horizon.kind === 'bytes'
    const intended = oldestRetained(horizon, storeView, () => (isSizeAlone ? bytes : 0))
    const oldestBySize = oldestRetained({ kind: 'bytes', bytes: bytesMax }, storeView, () => bytes)
    const oldest = Math.max(intended, oldestBySize)

    // Report a history that the size limit makes shorter than intended. If only a size is set, clear the
    // report once a low disk no longer reduces that size. Otherwise clear it once the history is well below
    // the limit. The history has its intended length if its oldest block (`historyFrom`) is older than
    // `intended`.
    const share = intended > storeView.historyFrom ? FULL_WINDOW_SHARE : PARTIAL_WINDOW_SHARE
    const hasRecovered = isSizeAlone ? bytesMax === configured : bytes < share * bytesMax
    if (oldest > intended)
      conditions?.set('replica/short-history', true, {
        limitedBy: bytesMax < configured ? '--min-free-disk' : '--state-history',
        blocks: storeView.heads.head.number - oldest,
        bytes,
      })
    else if (hasRecovered) conditions?.set('replica/short-history', false)

    return oldest
  }

  updateMetrics({ heads, historyFrom }: Reads): void {
    const { store, metrics } = this.#deps
    metrics.historyBlocks.set(heads.head.number - historyFrom)
    metrics.historyBytes.set(store.historyBytes())
  }
}
