/** One move of the served head, and the blocks that subscriptions and filters are told of, in geth's order. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { HeadChange } from '#chain/block/head-move.ts'

export interface ServedMove {
  readonly from: ServedPlace
  readonly to: ServedPlace
  readonly change: HeadChange
  /**
   * The added blocks that were the cluster's head on the way, oldest first. geth reports one head for each
   * update of its fork choice, however many blocks that adds.
   */
  readonly heads: readonly BlockRef[]
}

/** A served head, and the feed position at which it was served. */
export interface ServedPlace {
  readonly position: number
  readonly head: BlockRef
}

/** A block has joined the served chain or has left it. */
export interface BlockChange {
  readonly block: BlockRef
  readonly isRemoved: boolean
}

export function toldOf({ change, heads }: Pick<ServedMove, 'change' | 'heads'>): {
  /** For logs. */
  readonly blocks: readonly BlockChange[]
  readonly heads: readonly BlockRef[]
} {
  const { join, removed, added } = change
  const blocks = removed.toReversed().map((block) => ({ block, isRemoved: true }))
  if (added.length > 0)
    return { blocks: [...blocks, ...added.map((block) => ({ block, isRemoved: false }))], heads }
  // Back to an ancestor: it is a new head, but its logs never left. geth sends them a second time.
  return { blocks, heads: removed.length === 0 ? [] : [join] }
}
