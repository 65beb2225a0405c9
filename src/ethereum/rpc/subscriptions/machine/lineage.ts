/**
 * Block ancestry index: finds the blocks that were removed and added between two served heads.
 *
 * Replicas report each *move* of the cluster's head, with the blocks that it removes and adds, and a gateway
 * records the parent of every such block. The path between two heads follows from the parents alone, so it
 * does not matter which moves a gateway skips or which replica reported them: a block's hash fixes its
 * parent, and replicas that disagree about heads still agree about parents.
 *
 * A move also records which block became the head and at which feed position, so a gateway that skips a head
 * can still notify its subscribers of it. Every added block counts as a head, unless the move has `isDirect`
 * set, which means that only its last block was one.
 */
import { LRUCache } from 'lru-cache'
import { type BlockHash, type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange, HeadMove } from '#ethereum/chain/block/head-move.ts'

export interface Lineage {
  addMove(move: HeadMove): void
  /** Records a parent that `between` reported as unknown. */
  addParent(block: BlockHash, parent: BlockRef): void
  hasParent(block: BlockHash): boolean
  between(from: BlockRef, to: BlockRef): HeadChange | UnknownParent
  /** Returns the feed position that last made this block the head, or undefined if no recorded move did. */
  headAt(block: BlockHash): number | undefined
  /** Returns true if a move added this block without making it the head. */
  wasPassedOver(block: BlockHash): boolean
}

/**
 * The path between two heads passes through a block whose parent is unknown. The block's header provides it.
 */
export interface UnknownParent {
  readonly parentless: BlockRef
}

/** Creates an empty index, which retains the parents of the `blocksMax` most recently reported blocks. */
export function createLineage(blocksMax: number): Lineage {
  // Lookups use `peek`: only a move that names a block again makes it recent.
  const parents = new LRUCache<BlockHash, BlockRef>({ max: blocksMax })
  const passedOver = new LRUCache<BlockHash, true>({ max: blocksMax })
  const headAt = new LRUCache<BlockHash, number>({ max: blocksMax })

  const addParent: Lineage['addParent'] = (block, parent) => void parents.set(block, parent)
  const addBranch = (blocks: readonly BlockRef[], join: BlockRef): void => {
    for (const [i, { hash }] of blocks.entries()) addParent(hash, blocks[i - 1] ?? join)
  }

  return {
    addParent,
    addMove({ position, change, isDirect }) {
      // A move is `cut` if it had too many blocks to list, so it reveals no parents.
      if (change === 'cut') return

      addBranch(change.removed.toReversed(), change.join)
      addBranch(change.added, change.join)

      const head = change.added.at(-1) ?? change.join
      const below = change.added.slice(0, -1)
      if (isDirect) for (const { hash } of below) passedOver.set(hash, true)
      // Keep the highest position, because a replica that connects later reports older moves again.
      for (const { hash } of isDirect ? [head] : [...below, head])
        headAt.set(hash, Math.max(position, headAt.peek(hash) ?? 0))
    },
    hasParent: (block) => parents.has(block),
    headAt: (block) => headAt.peek(block),
    wasPassedOver: (block) => passedOver.has(block),
    between(from, to) {
      const removed: BlockRef[] = []
      const added: BlockRef[] = []
      let old = from
      let young = to

      // Walk back on whichever branch is higher, until both reach their common ancestor.
      while (!sameBlock(old, young)) {
        const isOld = old.number >= young.number
        const at = isOld ? old : young
        const parent = parents.peek(at.hash)
        if (parent?.number !== at.number - 1) return { parentless: at }

        if (isOld) {
          removed.push(at)
          old = parent
        } else {
          added.push(at)
          young = parent
        }
      }

      return { join: old, removed, added: added.toReversed() }
    },
  }
}
