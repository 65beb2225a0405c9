/**
 * Plans a reorg or a plain extension of the chain: merges all uncommitted fork-choice decisions into one list
 * of blocks to undo and one to apply, starting from the store's head. A block that a later decision undoes
 * before it was committed is neither applied nor undone.
 */
import { type BlockHash, type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { HeadChangeBlocks } from './undo-apply.ts'

export class PendingHeadChange {
  /** The blocks to undo, newest first. */
  readonly undo: BlockRef[] = []
  /** The blocks to apply, oldest first. */
  readonly apply: BlockRef[] = []
  /** The non-canonical blocks whose stored frames can be deleted once the head change is committed. */
  readonly dropped = new Set<BlockHash>()
  /**
   * Set if the feed has lost records, and now has other frames for the store's blocks from this number on
   * (rejoin.ts). Those blocks must be undone and applied again.
   */
  #voidFrom: number | undefined

  /** Restores the head change that was unfinished when the replica stopped. */
  static of(plan: HeadChangeBlocks): PendingHeadChange {
    const pending = new PendingHeadChange()
    pending.undo.push(...plan.undo)
    pending.apply.push(...plan.apply)
    for (const hash of plan.dropped) pending.dropped.add(hash)
    pending.#voidFrom = plan.voidFrom
    return pending
  }

  /** Merges one head move into the pending change. */
  move(undo: readonly BlockRef[], apply: readonly BlockRef[], voidFrom?: number): void {
    this.#voidFrom ??= voidFrom

    // Undoing a block that was still to be applied cancels both.
    for (const block of undo) {
      const last = this.apply.at(-1)
      if (last === undefined) this.undo.push(block)
      else {
        assert(sameBlock(last, block), 'only the head can be undone')
        this.apply.pop()
      }
    }

    // Applying a block that was still to be undone cancels both too, unless the feed has replaced its frame.
    for (const block of apply) {
      const lastUndone = this.apply.length === 0 ? this.undo.at(-1) : undefined
      const isVoid = block.number >= (this.#voidFrom ?? Number.POSITIVE_INFINITY)
      if (lastUndone !== undefined && sameBlock(lastUndone, block) && !isVoid) this.undo.pop()
      else this.apply.push(block)
    }
  }

  /** Marks the side-chain frames of these blocks for deletion. */
  drop(blocks: readonly BlockRef[]): void {
    for (const { hash } of blocks) this.dropped.add(hash)
  }

  isEmpty(): boolean {
    return this.undo.length === 0 && this.apply.length === 0
  }

  /** Returns the current plan. */
  blocks(): HeadChangeBlocks {
    return { undo: this.undo, apply: this.apply, dropped: [...this.dropped], voidFrom: this.#voidFrom }
  }

  /**
   * Returns the dropped blocks whose frames can be deleted up front, because the head change does not apply
   * them.
   */
  obsoleteBefore(): Set<BlockHash> {
    const obsolete = new Set(this.dropped)
    for (const { hash } of this.apply) obsolete.delete(hash)
    return obsolete
  }

  /**
   * Returns the blocks whose frames need not be kept among the non-canonical ones after the head change:
   * those that it applies, and those that are dropped.
   */
  obsoleteAfter(): Set<BlockHash> {
    return new Set([...this.apply.map(({ hash }) => hash), ...this.dropped])
  }
}
