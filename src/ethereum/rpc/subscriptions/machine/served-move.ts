/**
 * Describes one *move*, a change from one served head to a later one, and derives the blocks that
 * subscriptions and filters report for it, in geth's order.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange } from '#ethereum/chain/block/head-move.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'

export interface ServedMove {
  readonly from: ServedPosition
  readonly to: ServedPosition
  readonly change: HeadChange
  /**
   * The added blocks that were or may have been a head, oldest first. geth reports one head per fork choice
   * update, however many blocks the update adds.
   */
  readonly heads: readonly BlockRef[]
}

/**
 * A served head, and the feed position at which it was served. `step` orders node heads, which share a
 * position.
 */
export type ServedPosition = Pick<DecidedHead, 'position' | 'step' | 'head'>

/** Reduces a head to its position and its block. */
export function servedPositionOf({ position, step, head }: ServedPosition): ServedPosition {
  return step === undefined ? { position, head } : { position, step, head }
}

/** A block that was added to or removed from the served chain. */
export interface BlockChange {
  readonly block: BlockRef
  readonly isRemoved: boolean
}

/**
 * Returns the blocks and heads to report for a move. `blocks` lists the removed blocks and then the added
 * ones, each oldest first.
 */
export function reportedBlocks({ change, heads }: Pick<ServedMove, 'change' | 'heads'>): {
  /** The blocks whose logs are reported. */
  readonly blocks: readonly BlockChange[]
  readonly heads: readonly BlockRef[]
} {
  const { join, removed, added } = change
  const blocks = removed.toReversed().map((block) => ({ block, isRemoved: true }))
  if (added.length > 0)
    return { blocks: [...blocks, ...added.map((block) => ({ block, isRemoved: false }))], heads }

  // The move adds no block. If it rewinds the chain, report the block that it ends at (`join`) as a new head.
  // Unlike geth, do not resend that block's logs, which were never removed.
  return { blocks, heads: removed.length === 0 ? [] : [join] }
}
