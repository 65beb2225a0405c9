/**
 * Compaction, the applier's idle work. It has these tasks:
 *
 * - It adds the logs of new blocks to the log index.
 * - It *merges* the *diff layers*, which hold the newest blocks' state changes, into the state tables.
 * - It prunes the state history and the blocks that have left their windows.
 * - It regroups old entries of the log index (`joinPostings`) and of the state history (`widen`) into lists
 *   that cover more blocks, which are faster to search.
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
import type { FittedWindow } from './disk-share.ts'
import { HistoryLimit, type HistoryLimitDeps } from './history-limit.ts'
import { blocksToPrune, isShortOf, PRUNED_BLOCK_ROWS_MAX } from './block-history.ts'
import { sealedRowsTo } from './state-history.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'

/**
 * Log index entries regrouped per transaction. Each entry moves twice, from a list of 1 block to one of 16
 * and then 128, so this exceeds 2 × `INDEXED_ROWS_MAX`.
 */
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
/**
 * Each new block allows a number of merge steps in proportion to its size (the *budget*). Once they are
 * spent, merging waits until this long after the last block.
 */
const MERGE_PAUSE_MS = 1_000
/**
 * The new rows that add one step to the merge budget. A step merges `stepChanges` state changes, each of
 * which counts as two rows. Dividing by 1.2 makes merging at least a fifth faster than changes arrive.
 */
const ROWS_PER_MERGE_STEP = (2 * MERGE_POLICY.stepChanges) / 1.2

export interface CompactorDeps extends HistoryLimitDeps {
  readonly store: Store
  readonly clock: Clock
  readonly sharedStatus: SharedStatus
  /** Returns the block history window, or undefined while no block may be pruned. */
  readonly blockWindow?: (() => FittedWindow | undefined) | undefined
  /** The size at which the state of an on-demand replica is dropped. */
  readonly stateBytesMax?: number | undefined
}

/** Schedules and runs the steps of compaction. */
export class Compactor {
  readonly #historyLimit: HistoryLimit
  readonly #blockWindow: CompactorDeps['blockWindow']
  readonly #conditions: CompactorDeps['conditions']
  readonly #stateBytesMax: number | undefined
  readonly #store: Store
  readonly #clock: Clock
  readonly #sharedStatus: SharedStatus

  /**
   * The last indexed block and the time when the log index fell behind the head. Undefined once it has caught
   * up.
   */
  #behind: { readonly indexed: number; readonly atMs: number } | undefined
  /** The number of new blocks since compaction last finished, and the time of the last one. */
  #blocks = 0
  #blocksMs = 0
  /** True if no work remains. The next write resets it. */
  #isDone = false

  /**
   * The budget of merge steps, which each commit raises in proportion to its rows. Diff layers become due for
   * merging sixteen at a time, and the budget spreads that work over the following blocks.
   */
  #mergeSteps = 0
  #isMergePaused = false

  constructor(horizon: Horizon, deps: CompactorDeps) {
    this.#historyLimit = new HistoryLimit(horizon, deps)
    this.#blockWindow = deps.blockWindow
    this.#conditions = deps.conditions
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

  /** Makes the next step look for work, after another task has written the store. */
  wake(): void {
    this.#isDone = false
  }

  /**
   * Returns the milliseconds until the next step is due. Heartbeats, finality updates and a continuous stream
   * of blocks do not postpone it.
   */
  waitMs(): number {
    if (this.#isMergePaused) return Math.max(0, this.#blocksMs + MERGE_PAUSE_MS - this.#clock.nowMs())

    const isDueNow = this.#blocks === 0 || this.#blocks >= DEFERRED_BLOCKS_MAX
    return isDueNow ? 0 : Math.max(0, this.#blocksMs + COMPACTION_DELAY_MS - this.#clock.nowMs())
  }

  /** Runs one step. Returns true while there is more to do. */
  step(commit: (change: (writer: StoreWriter) => void) => void): boolean {
    if (this.#isDone) return false
    if (mustDropState(this.#store, this.#stateBytesMax)) commit((writer) => writer.dropState())

    const { task, from, sealedTo, blocksFrom, hasWork } = this.#due()
    if (hasWork)
      commit((writer) => {
        if (writer.index(INDEXED_ROWS_MAX)) this.#behind = undefined
        else this.#timeIndex(writer.indexed())
        if (from !== undefined) writer.pruneHistory(from, PRUNED_ROWS_MAX)
        if (sealedTo !== undefined) writer.pruneSealedRows(sealedTo, PRUNED_ROWS_MAX)
        if (blocksFrom !== undefined) writer.pruneBlocks(blocksFrom, PRUNED_BLOCK_ROWS_MAX)
        if (task === 'merge') writer.merge()
        if (task === 'joinPostings') writer.joinPostings(MERGED_POSTINGS_MAX)
        if (task === 'widen') writer.widenHistory(WIDENED_ROWS_MAX)
      })
    this.#isDone = !hasWork

    // Pause merging once its budget is spent, unless the log index still has to catch up.
    if (task === 'merge') this.#mergeSteps--
    this.#isMergePaused = task === 'merge' && this.#mergeSteps <= 0 && this.#behind === undefined
    if (this.#isDone || this.#isMergePaused) {
      this.#blocks = 0
      this.#mergeSteps = 0
    }
    return hasWork
  }

  /** Publishes the microseconds that indexing has taken per block since the log index fell behind. */
  #timeIndex(indexed: number): void {
    const nowMs = this.#clock.nowMs()
    this.#behind ??= { indexed, atMs: nowMs }
    const blocks = indexed - this.#behind.indexed
    if (blocks > 0) this.#sharedStatus.setIndexUs((1_000 * (nowMs - this.#behind.atMs)) / blocks)
  }

  /**
   * Determines the work of the next step: the store's maintenance task, and the blocks below which state history
   * (`from`), its sealed rows (`sealedTo`) and block history (`blocksFrom`) are to be pruned.
   */
  #due() {
    return withView(this.#store, (storeView) => {
      const { prunedTo, windowFrom, sealed, indexed, heads } = storeView
      const task = storeView.nextMaintenanceTask()
      const window = this.#blockWindow?.()
      const blocksFrom = blocksToPrune(window, storeView, {
        ...this.#store,
        sharedStatus: this.#sharedStatus,
      })
      if (window?.isLimitedByDisk !== undefined) {
        const isCutShort = window.isLimitedByDisk && isShortOf(window, storeView)
        const fields = { oldest: storeView.chainFrom, bytes: sizeLimitOf(window) }
        this.#conditions?.set('replica/history-fits-disk', isCutShort, fields)
      }

      // Finish the last pruning first, because the size of the history is meaningful only after its rows are
      // deleted.
      if (task === 'prune') return { task, from: 0, blocksFrom, hasWork: true }

      // Prune up to the start of the history window, but keep a block that is pinned because a snapshot is
      // being taken of it, or a state is being checked against its root.
      const pinned = this.#sharedStatus.pinnedFrom()
      const historyFrom = Math.max(windowFrom, Math.min(prunedTo, storeView.chainFrom - 1))
      const kept = Math.min(this.#historyLimit.oldest({ ...storeView, historyFrom }, sealed), pinned)
      const from = kept > historyFrom ? kept : undefined
      const replaced = Math.min(sealedRowsTo(storeView), pinned)
      const sealedTo = replaced > prunedTo ? replaced : undefined

      const hasWork = (task ?? from ?? sealedTo ?? blocksFrom) !== undefined || indexed < heads.head.number
      if (!hasWork)
        this.#historyLimit.updateMetrics({
          ...storeView,
          historyFrom: Math.min(storeView.historyFrom, sealed?.from ?? Infinity),
        })
      return { task, from, sealedTo, blocksFrom, hasWork }
    })
  }
}

/**
 * Checks whether the store's state must be dropped now. That applies only to an on-demand replica, whose
 * limit is `bytesMax`. It drops a state that has outgrown the limit, or that awaits a root check, for which it lacks
 * the full state. It waits until the head has left a gap.
 */
export function mustDropState(store: Store, bytesMax: number | undefined): boolean {
  if (bytesMax === undefined) return false

  const isTooLarge = store.stateBytes() > bytesMax
  return withView(store, (storeView) => {
    const { number } = storeView.heads.head
    const isPastUnchecked = number > (storeView.repairMarker().unchecked?.to ?? number)
    return (isTooLarge || isPastUnchecked) && !storeView.isInGap(number)
  })
}
