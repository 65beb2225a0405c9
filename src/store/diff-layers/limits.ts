/** The policy that bounds the diff layers and paces their merge into the state tables. */

/** Tests and the simulation use smaller values, so that short chains merge. */
export interface MergePolicy {
  /** A merge covers the blocks up to a multiple of this (1, 2, 4, 8 or 16), once as many blocks lie above them. */
  readonly runBlocks: number
  /** Unmerged blocks above which each new block first merges a share. Up to 16 more may accumulate meanwhile. */
  readonly blocksMax: number
  /** Unmerged changes above which each new block first merges twice as many as it adds. */
  readonly changesMax: number
  /** Changes merged per idle transaction. */
  readonly stepChanges: number
}

export const MERGE_POLICY: MergePolicy = {
  runBlocks: 16,
  blocksMax: 48,
  changesMax: 131_072, // about 16 MB in each thread that reads state
  stepChanges: 600, // a few milliseconds, so that a new block waits little
}
