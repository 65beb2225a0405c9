/**
 * The policy that bounds the diff layers and paces their merge into the state tables. A *diff layer* is the
 * list of one recent block's state changes, from which the store serves the block until it is merged.
 */

/**
 * The limits of the diff layers. Tests and the simulation use smaller values, so that short chains merge too.
 */
export interface MergePolicy {
  /**
   * The number of blocks that are merged together as one *run*: 1, 2, 4, 8 or 16. A run starts at a multiple
   * of this number, and an idle writer merges it once the same number of newer blocks lie above it.
   */
  readonly runBlocks: number
  /**
   * The number of unmerged blocks at which applying a block first performs part of a merge. Up to 16 more
   * blocks may accumulate until that merge is complete.
   */
  readonly blocksMax: number
  /**
   * The number of unmerged changes above which applying a block first merges twice as many changes as it
   * adds.
   */
  readonly changesMax: number
  /** The number of changes that an idle writer merges in one transaction. */
  readonly stepChanges: number
}

export const MERGE_POLICY: MergePolicy = {
  runBlocks: 16,
  blocksMax: 48,
  changesMax: 131_072, // about 16 MB in each thread that reads state
  stepChanges: 600, // a few milliseconds, so that a new block waits little
}
