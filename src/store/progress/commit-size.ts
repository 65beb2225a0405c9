/**
 * Estimates how many rows applying or undoing a block writes. Commits are limited by rows because a
 * transaction keeps its dirty pages in memory.
 */
import type { Frame } from '#ethereum/chain/block/frame.ts'

/**
 * The most rows of successive heads that are batched into one transaction: about one mainnet block (decision
 * 19).
 */
export const BATCHED_ROWS_MAX = 4_000
/**
 * The most rows of one transaction, because LMDB's dirty page list is bounded. A larger reorg takes several
 * transactions.
 */
export const ROWS_PER_COMMIT_MAX = 30_000
/** The rows that every block writes: header, hashes and fork-choice state. */
const BLOCK_OVERHEAD_ROWS = 20
/** The rows that are assumed for a block whose frame is not available. */
const AVERAGE_BLOCK_ROWS = 3_000

/** Estimates the rows that applying or undoing a frame writes, or those of an average block without one. */
export function estimateRows(frame: Frame | undefined): number {
  if (frame === undefined) return AVERAGE_BLOCK_ROWS

  const { delta, receipts } = frame
  const logs = receipts.reduce((sum, receipt) => sum + receipt.logs.length, 0)
  return estimateRowsOf(delta, { transactions: receipts.length, logs })
}

/** Estimates the rows of a block like `estimateRows`, from its delta and its numbers of transactions and logs. */
export function estimateRowsOf(
  delta: Frame['delta'],
  { transactions, logs }: { readonly transactions: number; readonly logs: number },
): number {
  // Each changed key writes its new value and its previous one. The block's list of changed keys adds little,
  // because many keys share a row.
  const state = 2 * (delta.accounts.count + delta.slots.count)
  // Each log writes one row. The log index adds little, because it packs hundreds of entries into a row.
  // Each transaction writes its body, its receipt, and the lookup entry from its hash to its position.
  return BLOCK_OVERHEAD_ROWS + state + 3 * transactions + logs
}

/** Returns true if there are several blocks, and the available frames alone exceed the limit of one transaction. */
export function exceedsRowLimit(frames: readonly (Frame | undefined)[], rowsMax: number): boolean {
  const rows = frames.reduce((sum, frame) => sum + (frame === undefined ? 0 : estimateRows(frame)), 0)
  return frames.length > 1 && rows > rowsMax
}
