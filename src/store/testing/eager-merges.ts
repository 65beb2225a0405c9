/** A merge policy with small limits, for tests. */
import type { MergePolicy } from '#store/diff-layers/limits.ts'

/** Makes even short chains merge, so that kills and reorgs hit a merge in progress. */
export const EAGER_MERGES: MergePolicy = { runBlocks: 2, blocksMax: 5, changesMax: 1_000, stepChanges: 6 }
