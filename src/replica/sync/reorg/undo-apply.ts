/**
 * Carries out a reorg or a plain extension of the chain: undoes and applies as many blocks as fit in one
 * store transaction. A block is never split, so a block over the row limit gets a transaction of its own.
 *
 * The largest block that 60 million gas allows changes about 16,000 slots (31,000 rows of state and history,
 * at random keys) or writes 160,000 logs (at adjacent keys). The first case touches at most three pages per
 * slot, or about eight with a trie; the second, a few thousand pages in total. A durable store keeps 131,071
 * dirty pages in memory, and LMDB spills further ones to disk. test/e2e/store/large-commit.e2e.test.ts
 * commits a block of 45,000 rows.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, isProven } from '#ethereum/chain/block/frame.ts'
import { fromHex } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import { pruneRemoved, retainRemoved } from '#store/progress/removed-blocks.ts'
import type { StoreWriter } from '#store/store.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { estimateRows } from '#store/progress/commit-size.ts'
import { nextStep, type CommitPlan } from '#store/progress/commit-plan.ts'

export type HeadChangeBlocks = Pick<CommitPlan, 'undo' | 'apply' | 'dropped' | 'voidFrom'>

export interface UndoApplyDeps {
  readonly compress: Compressor
  /** Returns the frame of a block to apply. */
  readonly frameOf: (block: BlockRef, writer: StoreWriter) => Frame
}

export interface UndoApplyResult {
  /** True if the head change is complete, false if the transaction is full. */
  readonly isDone: boolean
  /** The highest block on the writer's chain up to which every block is proven. */
  readonly verified: BlockRef
  /** The blocks to undo and apply, with which the next transaction continues. */
  readonly plan: HeadChangeBlocks
}

/**
 * Advances a head change from the writer's head: undoes or applies at least one block, and continues until
 * about `rowsMax` rows are written.
 */
export function undoAndApply(
  writer: StoreWriter,
  initialPlan: HeadChangeBlocks,
  initialVerified: BlockRef,
  rowsMax: number,
  { compress, frameOf }: UndoApplyDeps,
): UndoApplyResult {
  let plan = initialPlan
  const { voidFrom = Number.POSITIVE_INFINITY } = plan
  const dropped = new Set(plan.dropped)
  let verified = initialVerified
  let rows = 0

  for (let step = nextStep(plan, writer.head()); step !== undefined; step = nextStep(plan, writer.head())) {
    const { kind, block } = step
    if (rows >= rowsMax) return { isDone: false, verified, plan }

    if (kind === 'undo') {
      const frame = writer.undo()
      rows += estimateRows(frame)

      // Keep the frame, unless the block is from `voidFrom` on, where the feed has lost this frame and now
      // has another. One copy goes to the side-chain table for a later reorg back to it, except if the plan
      // lists the block as `dropped`. Another is retained for subscribers, who need its removed logs.
      if (block.number < voidFrom) {
        const encoded = encodeFrame(frame, compress)
        if (!dropped.has(block.hash)) writer.putSide(fromHex(block.hash), encoded)
        retainRemoved(writer, frame.block.header, encoded)
      }
      if (verified.hash === block.hash) verified = writer.head()
      continue
    }

    const frame = frameOf(block, writer)
    if (rows > 0 && rows + estimateRows(frame) > rowsMax) return { isDone: false, verified, plan }
    rows += estimateRows(frame)

    // A plan with `voidFrom` applies the same blocks that it has undone. Remove its undo steps, which are
    // complete by now, or a block would be undone again after it has been applied.
    if (plan.voidFrom !== undefined) plan = { undo: [], apply: plan.apply, dropped: [] }

    // Apply the block. It extends the verified chain if its parent is verified and it is proven itself. Then
    // delete its side-chain copy, and a few expired frames of those retained for subscribers.
    const isNext = verified.hash === writer.head().hash
    writer.apply(frame)
    if (isNext && isProven(frame.level)) verified = block
    writer.removeSide(fromHex(block.hash))
    pruneRemoved(writer, frame.block.header.timestamp)
  }
  return { isDone: true, verified, plan }
}
