/**
 * Determines for the checkers which state of an attached cluster only the nodes can serve, and
 * which state even they have pruned.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { RETAINED_STATES } from '#sim/client/state-rpc.ts'
import type { CheckerDeps } from '#sim/checker/checker.ts'
import { startBlockOfFeed } from './decisions.ts'

export interface StateAvailability {
  /** Returns the start block of an attached cluster's feed, once it is known. */
  startBlock(): BuiltBlock | undefined
  /** Reports whether every node has pruned the block's state. A replica may never have had all of it. */
  isPruned(block: BuiltBlock): boolean
}

export function stateAvailabilityOf({
  cluster,
  consensus,
}: Pick<CheckerDeps, 'cluster' | 'consensus'>): StateAvailability {
  if (!cluster.isAttached) return { startBlock: () => undefined, isPruned: () => false }
  let known: BuiltBlock | undefined
  const startBlock = (): BuiltBlock | undefined =>
    (known ??= startBlockOfFeed(cluster.monitor.records(), consensus.block))
  return {
    startBlock,
    isPruned: ({ number }) => number + RETAINED_STATES < consensus.highest(),
  }
}
