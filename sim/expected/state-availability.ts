/**
 * Determines for the checkers which state of an attached cluster only the nodes can serve, and
 * which state even they have pruned.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { RETAINED_STATES } from '#sim/client/state-rpc.ts'
import type { CheckerDeps } from '#sim/checker/checker.ts'
import { startBlockOfFeed } from './decisions.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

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

/** Returns the hashes of the blocks for which a master has published a frame of this level. */
export function framesOfLevel({ monitor }: CheckerDeps['cluster'], level: Level): ReadonlySet<string> {
  const bodies = monitor.records().map(({ bytes }) => decodeRecord(bytes).body)
  return new Set(
    bodies.flatMap((body) => (body.kind === 'framePart' && body.level === level ? body.block.hash : [])),
  )
}
