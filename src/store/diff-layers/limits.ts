/** Limits of the blocks whose changes wait for the tables of the state. */
import type { LimitTable } from '#lib/limit.ts'

export const waitingLimits = {
  waitingBlocksMax: {
    value: 48,
    unit: 'blocks',
    what: 'served blocks whose changes are not yet in the tables of the state',
    over: 'each new block first merges a part of them; at most 16 more blocks wait meanwhile',
  },
  waitingChangesMax: {
    value: 131_072, // about 12 MB in each thread that reads state
    unit: 'changes',
    what: 'changed accounts and slots of those blocks',
    over: 'each new block first merges twice as many changes as it brings; a larger block is merged at once',
  },
  mergedChangesMax: {
    value: 600, // a few milliseconds: a block may come meanwhile
    unit: 'changes',
    what: 'changes merged into the tables of the state in one idle transaction',
    over: 'the next transaction continues',
  },
} as const satisfies LimitTable

/** Tests and the simulation use smaller values, so that short chains merge. */
export interface MergePolicy {
  /** A merge takes the blocks up to a multiple of this: 1, 2, 4, 8 or 16. It begins once as many blocks lie above. */
  readonly runBlocks: number
  readonly blocksMax: number
  readonly changesMax: number
  readonly stepChanges: number
}

export const MERGE_POLICY: MergePolicy = {
  runBlocks: 16,
  blocksMax: waitingLimits.waitingBlocksMax.value,
  changesMax: waitingLimits.waitingChangesMax.value,
  stepChanges: waitingLimits.mergedChangesMax.value,
}
