/** Head changes: the blocks removed from and added to the canonical chain when the cluster's head moves. */
import type { BlockRef } from './block-ref.ts'

/** Maximum number of blocks listed in one move. A longer move is reported without its blocks. */
export const MOVE_BLOCKS_MAX = 256
/** Number of recent moves that a replica retains for newly connected gateways. */
export const RETAINED_MOVES_MAX = 64

/** The path from the old head to the new one. */
export interface HeadChange {
  /** The common ancestor of the two heads. */
  readonly join: BlockRef
  /** Newest first. */
  readonly removed: readonly BlockRef[]
  /** Oldest first. */
  readonly added: readonly BlockRef[]
}

/** A fork choice decision that moved the cluster's head. */
export interface HeadMove {
  /** The feed position of the decision. */
  readonly position: number
  /** `cut` if there are too many blocks to list; the receiver must request them by range. */
  readonly change: HeadChange | 'cut'
  /**
   * Set if the node went from the old head to the new one in one step, so that the added blocks in between
   * were never its head. If it is absent, each of them may have been the head.
   */
  readonly isDirect?: true
}
