/**
 * Tells the checkers which state of an attached cluster only the execution clients can serve, and which state
 * even they have pruned.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { KEPT_STATES } from '#sim/client/state-answers.ts'
import type { CheckerParts } from '#sim/checker/checker.ts'
import { firstOf } from './decisions.ts'

export interface Reach {
  /** Returns the start block of an attached cluster's feed, once it is known. */
  first(): BuiltBlock | undefined
  /**
   * Reports whether every execution client has pruned the block's state. A replica may never have had all of
   * it.
   */
  isForgotten(block: BuiltBlock): boolean
}

export function reachOf({ cluster, consensus }: Pick<CheckerParts, 'cluster' | 'consensus'>): Reach {
  if (!cluster.isAttached) return { first: () => undefined, isForgotten: () => false }
  let known: BuiltBlock | undefined
  const first = (): BuiltBlock | undefined => (known ??= firstOf(cluster.watch.records(), consensus.block))
  return {
    first,
    isForgotten: ({ number }) => number + KEPT_STATES < consensus.highest(),
  }
}
