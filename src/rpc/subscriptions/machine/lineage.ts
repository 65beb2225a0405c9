/**
 * Finds the blocks that were removed and added between two served heads. Replicas report each move of the
 * cluster's head; a gateway keeps the parent of every block that they name. The path between two heads
 * follows from these parents alone. So it does not matter which moves a gateway skips, or which replica
 * reported them. A block's hash fixes its parent, and replicas that disagree about heads still agree about
 * parents.
 *
 * A move also says which block became the head, and at which feed position. So a gateway that skips a head
 * can still notify its users of that head.
 */
import { LRUCache } from 'lru-cache'
import { type BlockHash, type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import type { HeadChange, HeadMove } from '#chain/block/head-move.ts'

export interface Lineage {
  learn(move: HeadMove): void
  /** For a block whose parent `between` did not know. */
  learnParent(block: BlockHash, parent: BlockRef): void
  between(from: BlockRef, to: BlockRef): HeadChange | UnknownParent
  /** The feed position that last made this block the head; undefined if no move named it as the head. */
  headAt(block: BlockHash): number | undefined
  /** Whether a move has added this block, as the head or below it. */
  isNamed(block: BlockHash): boolean
}

/** The way between two heads goes through a block whose parent is unknown. Its header has it. */
export interface UnknownParent {
  readonly parentless: BlockRef
}

/** @param blocksMax blocks whose parents are kept, the newest named ones */
export function createLineage(blocksMax: number): Lineage {
  // Lookups use `peek`: only a move that names a block again makes it recent.
  const parents = new LRUCache<BlockHash, BlockRef>({ max: blocksMax })
  /** 0 for a block that came below a head. */
  const headAt = new LRUCache<BlockHash, number>({ max: blocksMax })
  const learnParent: Lineage['learnParent'] = (block, parent) => void parents.set(block, parent)
  const learnBranch = (blocks: readonly BlockRef[], join: BlockRef): void => {
    for (const [i, { hash }] of blocks.entries()) learnParent(hash, blocks[i - 1] ?? join)
  }
  return {
    learnParent,
    learn({ position, change }) {
      if (change === 'cut') return
      learnBranch(change.removed.toReversed(), change.join)
      learnBranch(change.added, change.join)
      for (const { hash } of change.added) headAt.set(hash, headAt.peek(hash) ?? 0)
      const { hash } = change.added.at(-1) ?? change.join
      // A replica that is linked later tells older moves again.
      headAt.set(hash, Math.max(position, headAt.peek(hash) ?? 0))
    },
    headAt: (block) => headAt.peek(block) || undefined,
    isNamed: (block) => headAt.has(block),
    between(from, to) {
      const removed: BlockRef[] = []
      const added: BlockRef[] = []
      let [old, young] = [from, to]
      while (!sameBlock(old, young)) {
        const isOld = old.number >= young.number
        const at = isOld ? old : young
        const parent = parents.peek(at.hash)
        if (parent?.number !== at.number - 1) return { parentless: at }
        if (isOld) old = parent
        else young = parent
        ;(isOld ? removed : added).push(at)
      }
      return { join: old, removed, added: added.toReversed() }
    },
  }
}
