/**
 * Enforces disputes, agreement and fences on a master's chain walker. The walker pauses during a dispute,
 * stays close to the cluster's head while blocks wait for votes, and derives its blocks again after a fence.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { RETAINED_BLOCKS } from '#feed/fork-choice/tree.ts'
import type { Walker } from '#master/client/chain-walker.ts'
import type { Logger } from '#io/logger.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** Blocks executed above the cluster's head while waiting for a quorum of masters. */
const UNCONFIRMED_BLOCKS_MAX = 128

interface Deps {
  readonly readBack: ReadBack
  readonly executor: ExecutorClient
  readonly log: Logger
}

/** Returns the highest block number that a master may execute now. */
export function executionCeiling(readBack: ReadBack): number {
  const trust = readBack.trust()
  if (trust.dispute() !== undefined) return 0
  if (trust.agree() === 1) return Number.POSITIVE_INFINITY
  return (readBack.heads()?.head.number ?? 0) + UNCONFIRMED_BLOCKS_MAX
}

/** Wraps a chain walker so that it pauses during a dispute, and first rewinds if a fence requires it. */
export function enforceFences(walk: Walker, publisher: Pick<Publisher, 'restart'>, deps: Deps): Walker {
  const { readBack } = deps
  return {
    head: () => walk.head(),
    restart: (at) => walk.restart(at),
    async advance(target, signal) {
      if (readBack.trust().dispute() !== undefined) return 'held'
      if (readBack.redo() !== undefined) {
        publisher.restart()
        walk.restart(await rewindToTrusted(walk.head(), deps))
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
export async function rewindToTrusted(own: BlockRef, deps: Deps): Promise<BlockRef> {
  const { readBack, executor, log } = deps
  const redo = readBack.redo()
  let number = own.number
  if (readBack.trust().agree() > 1) number = Math.min(number, readBack.heads()?.head.number ?? 0)
  // A master without its checkpoint replays old fences, and cannot undo that far.
  if (
    redo !== undefined &&
    (readBack.trust().voidFrom() === redo.from || own.number - redo.from < RETAINED_BLOCKS)
  ) {
    log.warn('a master was fenced; deriving blocks again', { from: redo.from })
    number = Math.min(number, redo.from - 1)
  }
  const head = await rewindToCanonical(
    number < own.number ? await executor.request('undoTo', { number }) : own,
    deps,
  )
  if (redo !== undefined) readBack.completeRedo(redo)
  return head
}

/** Rewinds a master to its common ancestor with the cluster's chain, if it is on another branch. */
async function rewindToCanonical(own: BlockRef, { readBack: { index }, executor }: Deps): Promise<BlockRef> {
  let { number } = own
  for (; number > index.settledTo(); number--) {
    const canonical = index.hashAt(number)
    if (canonical === undefined) return own // above the cluster's head, or nothing is known
    if (canonical === (await executor.request('hashAt', { number }))) break
  }
  return number === own.number ? own : executor.request('undoTo', { number })
}
