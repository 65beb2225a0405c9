/**
 * Compaction, the applier's idle work: indexes logs, merges diff layers into the state, prunes state history and
 * blocks that have left their windows, and merges old runs.
 *
 * Each transaction is one small step, because the next block may arrive at any moment. No step runs right
 * after a head change: other replicas on the machine then need the CPU for the same block, and callers that
 * waited for it send their requests.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { MERGE_POLICY } from '#store/diff-layers/limits.ts'
import { HistoryLimit, type HistoryLimitDeps } from './history-limit.ts'
import { blocksToPrune, PRUNED_BLOCK_ROWS_MAX } from './block-history.ts'

/** Log index entries merged per transaction. Each entry moves twice, so this exceeds twice the new ones. */
const MERGED_POSTINGS_MAX = 24_000
/** Log index entries written per transaction, plus at most one block. */
const INDEXED_ROWS_MAX = 10_000
/** Rows of history dropped in one transaction. */
const PRUNED_ROWS_MAX = 10_000
/** History entries regrouped per transaction. It takes a few milliseconds, so a new block waits little. */
const WIDENED_ROWS_MAX = 2_000
/** Delay after a new head before the log index and old history are updated. */
const COMPACTION_DELAY_MS = 100
/** Blocks that may arrive without an idle period before compaction runs anyway. */
const DEFERRED_BLOCKS_MAX = 4
/** Time after a new head during which only that block's share of the diff layers is merged. */
const MERGE_PAUSE_MS = 1_000
/** A change counts as two rows, so merging is at least a fifth faster than new blocks arrive. */
const ROWS_PER_MERGE_STEP = (2 * MERGE_POLICY.stepChanges) / 1.2

export interface CompactorDeps extends HistoryLimitDeps {
  readonly store: Store
  readonly clock: Clock
  readonly sharedStatus: SharedStatus
  /** Returns the block history window, or undefined while no block may be pruned. */
  readonly blockWindow?: (() => Horizon | undefined) | undefined
  /** The size at which the state of an on-demand replica is dropped. */
  readonly stateBytesMax?: number | undefined
}

export class Compactor {
  readonly #historyLimit: HistoryLimit
  readonly #blockWindow: CompactorDeps['blockWindow']
  readonly #stateBytesMax: number | undefined
  readonly #store: Store
  readonly #clock: Clock
  readonly #sharedStatus: SharedStatus
  /** The position of the log index when it last fell behind. */
  #behind: { readonly indexed: number; readonly atMs: number } | undefined
  /** The number of new blocks since compaction last finished, and the time of the last one. */
  #blocks = 0
  #blocksMs = 0
  /** True if no work remains. The next write resets it. */
  #isDone = false
  /**
   * Budget of merge steps, granted by new blocks. The rest is deferred, so that sixteen blocks are not merged
   * between two new ones.
   */
  #mergeSteps = 0
  #isMergePaused = false

  constructor(horizon: Horizon, deps: CompactorDeps) {
    this.#historyLimit = new HistoryLimit(horizon, deps)
    this.#blockWindow = deps.blockWindow
    this.#stateBytesMax = deps.stateBytesMax
    this.#store = deps.store
    this.#clock = deps.clock
    this.#sharedStatus = deps.sharedStatus
  }

  /** Records a commit with this many new blocks and rows (commit-size.ts). */
  written(blocks: number, rows: number): void {
    this.#isMergePaused = false
    this.#mergeSteps += Math.ceil(rows / ROWS_PER_MERGE_STEP)
    this.#isDone = false
    this.#blocks += blocks
    if (blocks > 0) this.#blocksMs = this.#clock.nowMs()
  }

  /**
   * Returns the milliseconds until the next step is due. Heartbeats, finality updates and a continuous stream
   * of blocks do not postpone it.
   */
  waitMs(): number {
    if (this.#isMergePaused) return Math.max(0, this.#blocksMs + MERGE_PAUSE_MS - this.#clock.nowMs())
    const isLate = this.#blocks === 0 || this.#blocks >= DEFERRED_BLOCKS_MAX
    return isLate ? 0 : Math.max(0, this.#blocksMs + COMPACTION_DELAY_MS - this.#clock.nowMs())
  }

  /** Runs one step. Returns true while there is more to do. */
  step(commit: (change: (writer: StoreWriter) => void) => void): boolean {
    if (this.#isDone) return false
    if (mustDropState(this.#store, this.#stateBytesMax)) commit((writer) => writer.dropState())
    const { task, from, blocksFrom, isAny } = this.#due()
    if (isAny)
      commit((writer) => {
        if (writer.index(INDEXED_ROWS_MAX)) this.#behind = undefined
        else this.#timeIndex(writer.indexed())
        if (from !== undefined) writer.pruneHistory(from, PRUNED_ROWS_MAX)
        if (blocksFrom !== undefined) writer.pruneBlocks(blocksFrom, PRUNED_BLOCK_ROWS_MAX)
        if (task === 'merge') writer.merge()
        if (task === 'joinPostings') writer.joinPostings(MERGED_POSTINGS_MAX)
        if (task === 'widen') writer.widenHistory(WIDENED_ROWS_MAX)
      })
    this.#isDone = !isAny
    this.#isMergePaused = task === 'merge' && --this.#mergeSteps <= 0 && this.#behind === undefined
    if (this.#isDone || this.#isMergePaused) this.#blocks = this.#mergeSteps = 0
    return isAny
  }

  #timeIndex(indexed: number): void {
    const nowMs = this.#clock.nowMs()
    this.#behind ??= { indexed, atMs: nowMs }
    const blocks = indexed - this.#behind.indexed
    if (blocks > 0) this.#sharedStatus.setIndexUs((1_000 * (nowMs - this.#behind.atMs)) / blocks)
  }

  #due() {
    return withView(this.#store, (storeView) => {
      const { prunedTo, indexed, heads } = storeView
      const task = storeView.nextMaintenanceTask()
      const blocksFrom = blocksToPrune(this.#blockWindow?.(), storeView, this.#store)
      // The size of the history is meaningful only after the old rows are deleted.
      if (task === 'prune') return { task, from: prunedTo, blocksFrom, isAny: true }
      const wanted = this.#historyLimit.oldest({ ...storeView, historyFrom: prunedTo })
      const kept = Math.min(wanted, this.#sharedStatus.pinnedFrom())
      const from = kept > prunedTo ? kept : undefined
      const isAny = (task ?? from ?? blocksFrom) !== undefined || indexed < heads.head.number
      if (!isAny) this.#historyLimit.updateMetrics(storeView)
      return { task, from, blocksFrom, isAny }
    })
  }
}

/** Checks whether the store's state has outgrown `bytesMax`, and can be dropped now. */
export function mustDropState(store: Store, bytesMax: number | undefined): boolean {
  if (bytesMax === undefined || store.stateBytes() <= bytesMax) return false
  return withView(store, (storeView) => !storeView.isInGap(storeView.heads.head.number))
}
