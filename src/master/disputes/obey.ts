/**
 * Enforces disputes, agreement and fences on a master's chain walker. The walker pauses during a dispute,
 * stays close to the cluster's head while blocks wait for votes, and derives its blocks again after a fence.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { KEPT_BLOCKS } from '#feed/fork-choice/tree.ts'
import type { Walk } from '#master/client/walk.ts'
import { backToCanonical, type FromFeedParts } from '#master/feed/from-feed.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** Blocks executed above the cluster's head while waiting for a quorum of masters. */
const UNCONFIRMED_BLOCKS_MAX = 128

type Parts = Pick<FromFeedParts, 'index' | 'executor' | 'log'> & { readonly readBack: ReadBack }

/** Returns the highest block number that a master may execute now. */
export function ceilingOf(readBack: ReadBack): number {
  const trust = readBack.trust()
  if (trust.dispute() !== undefined) return 0
  if (trust.agree() === 1) return Number.POSITIVE_INFINITY
  return (readBack.heads()?.head.number ?? 0) + UNCONFIRMED_BLOCKS_MAX
}

/** Wraps a chain walker so that it pauses during a dispute, and first rewinds if a fence requires it. */
export function obeyFences(walk: Walk, publisher: Pick<Publisher, 'restart'>, parts: Parts): Walk {
  const { readBack } = parts
  return {
    ...walk,
    async advance(target, signal) {
      if (readBack.trust().dispute() !== undefined) return 'held'
      if (readBack.redo() !== undefined) {
        publisher.restart()
        walk.restart(await backToTrusted(walk.head(), parts))
      }
      return walk.advance(target, signal)
    },
  }
}

/**
 * Undoes the local blocks that a fence voided or that are not on the cluster's chain, and returns the new
 * local head. It also runs at startup, because the previous process may have exited before it handled a fence
 * or voted for its newest blocks.
 */
export async function backToTrusted(own: BlockRef, parts: Parts): Promise<BlockRef> {
  const { readBack, executor, log } = parts
  const redo = readBack.redo()
  let number = own.number
  if (readBack.trust().agree() > 1) number = Math.min(number, readBack.heads()?.head.number ?? 0)
  // A master without its checkpoint replays old fences, and cannot undo that far.
  if (
    redo !== undefined &&
    (readBack.trust().voidFrom() === redo.from || own.number - redo.from < KEPT_BLOCKS)
  ) {
    log.warn('a master was fenced; deriving blocks again', { from: redo.from })
    number = Math.min(number, redo.from - 1)
  }
  const head = await backToCanonical(
    number < own.number ? await executor.ask('undoTo', { number }) : own,
    parts,
  )
  if (redo !== undefined) readBack.redone(redo)
  return head
}
