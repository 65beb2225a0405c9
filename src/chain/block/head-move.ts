/** The blocks that were removed and added when the cluster's head moved. */
import type { BlockRef } from './block-ref.ts'

/** Limit of blocks listed in one move. A longer move is reported without its blocks. */
export const MOVE_BLOCKS_MAX = 256
/** Newest moves that a replica keeps for gateways that connect. */
export const MOVES_KEPT_MAX = 64

/** The way from one head to another. */
export interface HeadChange {
  /** The newest block that both chains have. */
  readonly join: BlockRef
  /** Newest first. */
  readonly removed: readonly BlockRef[]
  /** Oldest first. */
  readonly added: readonly BlockRef[]
}

/** One decision of the feed that moved the cluster's head. */
export interface HeadMove {
  /** The feed position that decided it. */
  readonly position: number
  /** `cut`: there are too many blocks. A reader asks for them by range. */
  readonly change: HeadChange | 'cut'
}
