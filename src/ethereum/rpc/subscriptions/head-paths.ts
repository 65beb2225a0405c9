/**
 * Finds the *path* between two served heads: the blocks that were removed and added on the way. It uses the
 * *moves* of the cluster's head that replicas report, each of which lists such blocks. Where moves are
 * missing, it reads block headers.
 *
 * `newHeads` subscribers are notified only of the added blocks that were a head themselves. A block counts as
 * one unless it is known not to have been. Nothing is known about blocks that arrived while no master was
 * listening, or whose moves this gateway has missed.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange, HeadMove } from '#ethereum/chain/block/head-move.ts'
import { createLineage, type UnknownParent } from '#ethereum/rpc/subscriptions/machine/lineage.ts'
import type { ServedMove, ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import type { BlockReader } from './read-block.ts'
import { subscriptionLimits } from './limits.ts'

const HEADER_READS_MAX = subscriptionLimits.headerReadsMax.value
/** Recent blocks whose parent hashes are cached, to find the blocks between two heads. */
const LINEAGE_BLOCKS_MAX = blocksLasting(30 * 60_000)

type ParentReader = Pick<BlockReader, 'parentOf'>

export interface HeadPaths {
  addMove(move: HeadMove): void
  /** Records consecutive blocks, newest first. */
  addChain(blocks: readonly BlockRef[]): void
  /** Returns the move if all parents are known, or undefined if headers must be read first. */
  findCached(from: ServedPosition, to: ServedPosition): ServedMove | undefined
  /**
   * Returns the move, reading headers as needed, or undefined if the path is too long or no longer available.
   *
   * @param reader replaces the default reader
   */
  find(from: ServedPosition, to: ServedPosition, reader?: ParentReader): Promise<ServedMove | undefined>
}

export function createHeadPaths(blocks: ParentReader): HeadPaths {
  const lineage = createLineage(LINEAGE_BLOCKS_MAX)

  const moveOf = (change: HeadChange, from: ServedPosition, to: ServedPosition): ServedMove => {
    // A move *passes over* a block if it adds the block without making it the head. Such a block still counts
    // as a head if another move has made it one since `from`. Measure that from the feed position at which
    // `from` became the head (`headAt`), because `from.position` may be that of a later change of finality.
    const since = Math.min(lineage.headAt(from.head.hash) ?? from.position, from.position)
    const wasHead = ({ hash }: BlockRef): boolean =>
      hash === to.head.hash || !lineage.wasPassedOver(hash) || (lineage.headAt(hash) ?? -1) >= since
    return { from, to, change, heads: change.added.filter(wasHead) }
  }

  const find: HeadPaths['find'] = async (from, to, { parentOf } = blocks) => {
    if (Math.abs(to.head.number - from.head.number) > LINEAGE_BLOCKS_MAX) return undefined

    const lowerNumber = Math.min(from.head.number, to.head.number)
    let next: UnknownParent | undefined
    for (let read = 0; read <= HEADER_READS_MAX; read++) {
      const change = next ?? lineage.between(from.head, to.head)
      if (!('parentless' in change)) return moveOf(change, from, to)

      const parent = await parentOf(change.parentless)
      if (parent === undefined) return undefined
      lineage.addParent(change.parentless.hash, parent)

      // Continue from the parent if it must be on the path, because a search from the heads for each header is quadratic.
      const isOnPath = parent.number > lowerNumber && parent.number === change.parentless.number - 1
      next = isOnPath && !lineage.hasParent(parent.hash) ? { parentless: parent } : undefined
    }
    return undefined
  }

  return {
    find,
    addMove: lineage.addMove,
    addChain(chain) {
      for (const [i, parent] of chain.slice(1).entries())
        lineage.addParent((chain[i] as BlockRef).hash, parent)
    },
    findCached(from, to) {
      const change = lineage.between(from.head, to.head)
      return 'parentless' in change ? undefined : moveOf(change, from, to)
    },
  }
}
