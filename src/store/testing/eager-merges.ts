/** Small limits for merging recent blocks' changes into a store's state tables, for tests. */
import type { MergePolicy } from '#store/diff-layers/limits.ts'

/** A policy under which even short chains are merged, so that kills and reorgs hit a merge in progress. */
export const EAGER_MERGES: MergePolicy = { runBlocks: 2, blocksMax: 5, changesMax: 1_000, stepChanges: 6 }
