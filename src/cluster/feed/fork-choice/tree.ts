/**
 * The block tree of fork choice. It holds the blocks whose whole frame is on the feed, and finds paths
 * between them. It contains no fork choice rules.
 *
 * Those blocks are the retained part of the canonical chain, and the non-canonical (side) blocks above the
 * floor. The floor is the block at or below which nothing is ever undone, which is normally the finalized
 * block.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'

/** Side frames are kept up to this far below the highest head. A deeper reorg needs a new generation. */
export const RETAINED_BLOCKS = 1_024
/**
 * Maximum number of canonical blocks that are retained while finality is stalled. A new safe or finalized
 * block further below the head is ignored.
 */
const REMEMBERED_BLOCKS_MAX = 65_536

/**
 * Returns the block number above which side frames are kept: the floor, or `RETAINED_BLOCKS` below the highest
 * head if that is higher.
 */
export function sideBlocksRetainedAbove(floorNumber: number, highest: number): number {
  return Math.max(floorNumber, highest - RETAINED_BLOCKS)
}

/**
 * Returns the number of the lowest canonical block that the tree retains. The tree reaches down to the floor,
 * but at least `RETAINED_BLOCKS` and at most `REMEMBERED_BLOCKS_MAX` below the highest head so far.
 */
export function canonicalRetainedFrom(floorNumber: number, highest: number): number {
  return Math.min(highest - RETAINED_BLOCKS, Math.max(floorNumber, highest - REMEMBERED_BLOCKS_MAX))
}

/** A non-canonical block with a complete frame. */
export interface SideBlock {
  readonly block: BlockRef
  readonly parent: BlockHash
}

/** The result of following a block's parents down to the canonical chain. */
export type Path =
  /** `blocks` are non-canonical, newest first; `at` is their canonical ancestor. */
  | { readonly kind: 'joined'; readonly at: BlockRef; readonly blocks: readonly BlockRef[] }
  /** A block on the path has no complete frame, or has been pruned. */
  | { readonly kind: 'broken'; readonly missing: BlockRef }

export type Joined = Extract<Path, { kind: 'joined' }>

export class BlockTree {
  /** Number → hash of the canonical chain, ascending, without gaps up to the head. */
  readonly #canonical = new Map<number, BlockHash>()
  readonly #side = new Map<BlockHash, SideBlock>()

  /**
   * @param canonical ascending, without gaps, the head last; the first prune drops blocks that are too old
   */
  constructor(canonical: readonly BlockRef[], side: readonly SideBlock[]) {
    for (const { number, hash } of canonical) this.#canonical.set(number, hash)
    for (const block of side) this.#side.set(block.block.hash, block)
  }

  isCanonical({ number, hash }: BlockRef): boolean {
    return this.#canonical.get(number) === hash
  }

  /** Checks whether a canonical block has been pruned. `number` must be at or below the head. */
  hasForgotten(number: number): boolean {
    return !this.#canonical.has(number)
  }

  hasCompleteFrame(block: BlockRef): boolean {
    return this.#side.has(block.hash) || this.isCanonical(block)
  }

  /** Returns the retained part of the canonical chain, ascending, the head last. */
  canonical(): BlockRef[] {
    return [...this.#canonical].map(([number, hash]) => ({ number, hash }))
  }

  side(): readonly SideBlock[] {
    return [...this.#side.values()]
  }

  add(block: SideBlock): void {
    this.#side.set(block.block.hash, block)
  }

  /** Finds the path from a block down to the canonical chain. */
  pathDown(block: BlockRef): Path {
    const blocks: BlockRef[] = []
    let at = block
    while (!this.isCanonical(at)) {
      const side = this.#side.get(at.hash)
      if (side === undefined || side.block.number !== at.number) return { kind: 'broken', missing: at }
      blocks.push(at)
      at = { number: at.number - 1, hash: side.parent }
    }
    return { kind: 'joined', at, blocks }
  }

  /**
   * Makes a path the canonical chain, in place of the blocks from its canonical ancestor up to `head`.
   * Returns those undone blocks, newest first, which become side blocks.
   */
  switchTo({ at: join, blocks }: Joined, head: BlockRef): BlockRef[] {
    const undone: BlockRef[] = []
    for (let number = head.number; number > join.number; number--) {
      const hash = this.#canonical.get(number)
      const parent = this.#canonical.get(number - 1)
      assert(hash !== undefined && parent !== undefined, 'an undone block and its parent must be in the tree')
      undone.push({ number, hash })
      this.#side.set(hash, { block: { number, hash }, parent })
      this.#canonical.delete(number)
    }

    for (const { number, hash } of blocks.toReversed()) {
      this.#side.delete(hash)
      this.#canonical.set(number, hash)
    }
    return undone
  }

  /** Forgets all blocks. The chain begins at `base` now. */
  restart(base: BlockRef): void {
    this.#canonical.clear()
    this.#side.clear()
    this.#canonical.set(base.number, base.hash)
  }

  /** Drops blocks that can no longer matter, and returns the dropped side blocks. */
  prune(floorNumber: number, highest: number): BlockRef[] {
    const above = sideBlocksRetainedAbove(floorNumber, highest)
    const dropped = [...this.#side.values()]
      .filter(({ block }) => block.number <= above)
      .map(({ block }) => block)
    for (const { hash } of dropped) this.#side.delete(hash)

    const from = canonicalRetainedFrom(floorNumber, highest)
    for (const number of this.#canonical.keys()) {
      if (number >= from) break
      this.#canonical.delete(number)
    }
    return dropped
  }
}
