/**
 * Catch-up: brings a store that is far behind close to the feed's end, before the replica reports ready.
 *
 * First, fork choice alone scans the remaining records, without decoding frames, for the positions at which
 * the head was a block that was never undone later. Blocks that are finalized and older than the state
 * history window need no history, so they are applied in batches (`Store.bulk`). Each batch ends at one of
 * those positions, where the store, the fork-choice state and the feed position agree. Another thread reads
 * and verifies the records ahead, if there is one (reader.ts).
 *
 * The applier then applies the remaining blocks one by one, with history. That is slower, but leaves no hole in the
 * window.
 *
 * A kill leaves the store either at the end of a batch, or marked with the *target*, the block at which the
 * interrupted batch was to end. In the second case the same blocks, or more, are applied again.
 */
import { Fault } from '#base/lib/fault.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { type StoreWriter, withView } from '#store/store.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { Applier, type ApplierOptions } from './applier.ts'
import {
  blockSecondsInFeed,
  blockSecondsInStore,
  blocksWithHistory,
  feedBytesWithHistory,
} from './state-history.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { catchUpBudget } from '#replica/sync/read-ahead/memory-budget.ts'
import { RecordStream } from '#replica/sync/read-ahead/record-stream.ts'
import { isAheadOfFeed, type StartingPoint, readStartingPoint } from './starting-point.ts'
import { type StoreReset, resetStore } from '#replica/sync/commit/reset-store.ts'
import { createHeartbeatBuffer } from '#replica/sync/commit/heartbeat-buffer.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import { type FinalizedBlock, type FeedScan, scanFeed } from './feed-scan.ts'
import { interruptedTarget, CatchUpBatch, type CatchUpBatchDeps } from './catch-up-batch.ts'
import { blocksToPrune, PRUNED_BLOCK_ROWS_MAX } from './block-history.ts'
import { mustDropState } from './compaction.ts'

/** Distance from the head at which blocks are applied in batches instead of one by one. */
export const CATCH_UP_BLOCKS_MIN = 256
/** Finalized blocks per catch-up batch, plus at most one head change. */
const BATCH_BLOCKS = 1_024

/** The number of blocks per batch, and how many blocks behind a store must be for catch-up to run. */
export interface CatchUpLimits {
  readonly batchBlocks: number
  readonly blocksMin: number
}

const LIMITS: CatchUpLimits = {
  batchBlocks: BATCH_BLOCKS,
  blocksMin: CATCH_UP_BLOCKS_MIN,
}

export interface CatchUpDeps extends CatchUpBatchDeps {
  readonly feed: RecordLog
  /** Called first if the feed has lost records that the store has applied (rejoin.ts). */
  readonly rejoin?: () => Promise<void>
  /** Starts a thread that reads a range of the feed ahead. */
  readonly startReader?: StartReader | undefined
}

/**
 * Applies finalized blocks in batches, and returns the point from which the applier continues.
 * @throws Fault replica/incomplete-batch, replica/bad-frame
 */
export async function catchUp(
  options: ApplierOptions,
  deps: CatchUpDeps,
  signal: AbortSignal,
  { batchBlocks, blocksMin } = LIMITS,
): Promise<StartingPoint> {
  const { feed, store, log } = deps

  // Complete whatever a kill or a full disk has interrupted: a reset to a new start block, or a head change
  // of several transactions. Then remove the blocks that an unfinished batch has left above the head.
  store.finishRestart()
  finishPlannedCommit(options, deps)
  store.dropAboveHead()

  // Rejoin a feed that has lost records which the store has applied. A store with half a batch cannot,
  // because it needs those very records to complete the batch.
  const interrupted = interruptedTarget(deps)
  if (deps.rejoin !== undefined && (await isAheadOfFeed(store, feed))) {
    if (interrupted !== undefined) throw incompleteBatch(interrupted)
    await deps.rejoin()
  }

  const { next } = await feed.bounds()
  const found = readStartingPoint(store)
  if (interrupted === undefined && next - found.position < blocksMin) return found

  // Scan the feed for the blocks that need no history, which are those older than the state history window
  // (`horizon`). The scan advances its own copy of fork choice. It returns a `reset` if the feed continues at
  // a newer start block after a gap.
  const horizonBlocks = await historyWanted(options, deps, { from: found.position, end: next }, signal)
  const scan = await scanFeed(
    feed,
    readStartingPoint(store),
    {
      end: next,
      horizonBlocks,
      horizonBytes: feedBytesWithHistory(options.horizon),
      resumeTarget: interrupted,
    },
    signal,
  )
  if (scan.reset !== undefined) await skipTo(scan.reset, found.position, deps, signal)
  if (signal.aborted) return readStartingPoint(store)

  // An interrupted batch must be completed, unless the store has just been reset, which discards that batch.
  const resumeTarget = scan.reset === undefined ? interrupted : undefined
  const start = readStartingPoint(store)
  const { head } = start.heads
  const to = scan.finalized.at(-1)?.block.number ?? 0
  if (resumeTarget !== undefined && to < resumeTarget) throw incompleteBatch(resumeTarget)

  // Leave the blocks to the applier if there are too few. To complete an interrupted batch, one is enough.
  const blocksNeeded = resumeTarget === undefined ? blocksMin : 1
  if (to - head.number < blocksNeeded) return start

  // A batch only adds blocks, so if a reorg on the feed undoes the store's head, the applier handles that first.
  log.info('catching up: applying finalized blocks in batches', { from: head.number, to, batchBlocks })
  let left = scan.finalized
  if (scan.undoneAt !== undefined) left = await applyReorg(options, deps, scan, signal)
  if (left.length > 0 && !signal.aborted)
    await runBatches(options, deps, { left, to, resumeTarget, batchBlocks }, signal)

  if (!signal.aborted) store.dropAboveHead()
  return readStartingPoint(store)
}

/**
 * Skips to a `rebase` record, with which the feed continues at a newer start block after a gap, and resets
 * the store to that block. The blocks before it are discarded, but the forks that heartbeats announced there
 * still count.
 */
async function skipTo(
  reset: StoreReset,
  from: number,
  deps: CatchUpDeps,
  signal: AbortSignal,
): Promise<void> {
  const heartbeats = createHeartbeatBuffer(new Map(), deps)
  for await (const records of readRange(deps.feed, from, reset.position, signal))
    for (const { bytes } of records) {
      const { producer, body } = decodeRecord(bytes)
      if (body.kind === 'heartbeat') heartbeats.add(producer, body)
    }

  if (signal.aborted) return
  heartbeats.flush()
  resetStore(deps, reset)
}

/** Runs batch after batch on one stream of records. */
async function runBatches(
  options: ApplierOptions,
  deps: CatchUpDeps,
  { left: finalized, to, resumeTarget, batchBlocks }: BatchPlan,
  signal: AbortSignal,
): Promise<void> {
  const { feed, store, log, startReader, memory } = deps
  let left = finalized
  let start = readStartingPoint(store)

  const end = (left.at(-1)?.position ?? 0) + 1
  const { aheadBytesMax } = catchUpBudget(memory)
  const range = {
    from: start.position,
    end,
    verify: options.verify,
    hasPartialState: store.hasPartialState(),
    holds: store.identity()?.holds,
    aheadBytesMax,
  }
  const records = new RecordStream(range, { feed, log, reader: await startReader?.(range, signal) }, signal)

  try {
    while (left.length > 0 && !signal.aborted) {
      // Run a batch until it reaches a finalized block at or above `targetMin`, or ends early.
      const targetMin = Math.max(start.heads.head.number + batchBlocks, resumeTarget ?? 0)
      const reachedCount = await new CatchUpBatch(options, deps, start, resumeTarget).run(
        records,
        left,
        targetMin,
      )
      if (reachedCount === 0) break

      left = left.slice(reachedCount)
      prune(deps)
      start = readStartingPoint(store)
      deps.sharedStatus.setSequence(start.sequence)
      log.info('catching up', { block: start.heads.head.number, target: to })
    }
  } finally {
    await records.close()
  }
}

/**
 * Prunes the store between two batches: it drops an on-demand replica's state if that has outgrown its limit,
 * and the blocks that have left the block history. Even a long catch-up must keep to these limits, because
 * the database file never shrinks.
 */
function prune({ store, blockWindow, stateBytesMax, sharedStatus }: CatchUpDeps): void {
  const commit = (change: (writer: StoreWriter) => void): void => {
    sharedStatus.setSequence(withView(store, ({ sequence }) => sequence + 1))
    store.commit(change, 'reserve')
  }
  if (mustDropState(store, stateBytesMax)) commit((writer) => writer.dropState())

  for (let step = 0; step < BATCH_BLOCKS; step++) {
    const below = withView(store, (storeView) =>
      blocksToPrune(blockWindow?.(), storeView, { ...store, sharedStatus }),
    )
    if (below === undefined) return
    commit((writer) => writer.pruneBlocks(below, PRUNED_BLOCK_ROWS_MAX))
  }
}

interface BatchPlan {
  /** The finalized blocks that remain to be applied. */
  readonly left: readonly FinalizedBlock[]
  /** Number of the last block to apply. */
  readonly to: number
  /** The target block of an interrupted catch-up, which the first batch must reach. */
  readonly resumeTarget: number | undefined
  readonly batchBlocks: number
}

/**
 * Completes a head change that takes several transactions, if a kill has interrupted one. That must happen
 * before anything else.
 */
function finishPlannedCommit(options: ApplierOptions, deps: CatchUpDeps): void {
  const start = readStartingPoint(deps.store)
  if (start.plan !== undefined) new Applier(options, { ...deps, moved: () => {} }, start).flush()
}

/**
 * Runs the applier past a reorg that undid the store's head, up to a finalized block that is at least as
 * high. Returns the remaining finalized blocks.
 */
async function applyReorg(
  options: ApplierOptions,
  deps: CatchUpDeps,
  { finalized, undoneAt }: FeedScan,
  signal: AbortSignal,
): Promise<readonly FinalizedBlock[]> {
  const start = readStartingPoint(deps.store)
  const end = finalized.findIndex(
    ({ position, block }) => position >= (undoneAt ?? 0) && block.number >= start.heads.head.number,
  )
  const target = finalized[end]
  if (target === undefined) return []

  const applier = new Applier(options, { ...deps, moved: () => {} }, start)
  for await (const records of readRange(deps.feed, applier.position(), target.position + 1, signal))
    applier.buffer(records)
  applier.flush()

  // Run no batch if the applier has not reached that finalized block. It has then halted at a bad frame, or
  // is delaying a reorg to a lower head.
  return readStartingPoint(deps.store).position === target.position + 1 ? finalized.slice(end + 1) : []
}

function incompleteBatch(resumeTarget: number): Fault {
  return new Fault(
    'replica/incomplete-batch',
    `catch-up was interrupted on its way to block ${resumeTarget}, which the feed no longer has: delete the store's directory to resync`,
    { begun: resumeTarget, needsRebuild: true },
  )
}

/** Estimates how many of the newest blocks need state history. For a window in time, it measures the block time. */
async function historyWanted(
  { horizon }: ApplierOptions,
  deps: CatchUpDeps,
  unread: { readonly from: number; readonly end: number },
  signal: AbortSignal,
): Promise<number> {
  if (horizon.kind !== 'time') return blocksWithHistory(horizon)

  const inStore = withView(deps.store, blockSecondsInStore)
  return blocksWithHistory(horizon, inStore ?? (await blockSecondsInFeed(unread, deps, signal)))
}
