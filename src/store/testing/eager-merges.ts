import type { MergePolicy } from '#store/diff-layers/limits.ts'

/** So that short chains merge, and kills and reorganisations meet a merge that is half done. */
export const EAGER_MERGES: MergePolicy = { runBlocks: 2, blocksMax: 5, changesMax: 1_000, stepChanges: 6 }
