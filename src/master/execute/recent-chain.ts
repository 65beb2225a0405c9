/** The hashes of the newest blocks that a master has proven or taken from the feed, indexed by number. */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import { masterLimits } from '#master/limits.ts'

/**
 * The number of blocks that are kept, which is the deepest reorg that a master follows. Finality does not
 * lower it, because a node may lose even finalized blocks.
 */
const BLOCKS_MAX = masterLimits.reorgDepthMax.value

export class RecentChain {
  /** The blocks in ascending order. There is always at least one. */
  readonly #blocks: BlockRef[]

  /** @param blocks in ascending order, without gaps. The last is the head. */
  constructor(blocks: readonly BlockRef[]) {
    assert(blocks.length > 0, 'a chain has at least one block')
    assert(
      blocks.every(({ number }, i) => number === (blocks[0] as BlockRef).number + i),
      'the blocks of a chain have no gaps',
    )
    this.#blocks = blocks.slice(-BLOCKS_MAX)
  }

  get head(): BlockRef {
    return this.#blocks.at(-1) as BlockRef
  }

  hashAt(number: number): BlockHash | undefined {
    return this.#blocks[this.#indexOf(number)]?.hash
  }

  add(block: BlockRef): void {
    assert(block.number === this.head.number + 1, 'a block is added on its parent')
    this.#blocks.push(block)
    if (this.#blocks.length > BLOCKS_MAX) this.#blocks.shift()
  }

  /**
   * Drops the blocks above `number`.
   *
   * @throws Fault replica/reorg-too-deep if that block is no longer retained
   */
  undoTo(number: number): void {
    const index = this.#indexOf(number)
    if (index < 0)
      throw new Fault(
        'replica/reorg-too-deep',
        `cannot undo to block ${number}: only ${BLOCKS_MAX} blocks up to the local head ${describeBlock(this.head)} are retained`,
        { number, head: this.head.number },
      )

    this.#blocks.length = Math.min(this.#blocks.length, index + 1)
  }

  #indexOf(number: number): number {
    return number - (this.#blocks[0] as BlockRef).number
  }
}
