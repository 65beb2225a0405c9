/**
 * The commit plan: a stored record of a head change, such as a deep reorg, that is too large for one
 * transaction.
 *
 * The first transaction writes the feed position, the fork-choice state at that position, and the plan. Each
 * later transaction undoes or applies some blocks, and the last one removes the plan. The store's head shows
 * the progress. A writer that finds a plan completes it before any other work.
 */
import { type BlockHash, type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { Heads } from '#store/identity.ts'

export interface CommitPlan {
  /** Blocks to undo, newest first, starting with the old head. */
  readonly undo: readonly BlockRef[]
  /** Blocks to apply, oldest first. */
  readonly apply: readonly BlockRef[]
  /** Undone blocks whose frames need not be kept as side-chain frames. */
  readonly dropped: readonly BlockHash[]
  /**
   * The number from which the frames in `undo` are invalid, because the feed has lost them and has published
   * other frames for those blocks. If it is set, `apply` may list the same blocks as `undo`. `undo` is
   * therefore emptied once its steps are done, or a block that was applied again would be undone again.
   */
  readonly voidFrom?: number | undefined
  /** The heads that were served when the plan started. `decidedAt` is the feed position that decided them. */
  readonly from: Heads
  readonly decidedAt: number
}

/** The next block to undo or to apply. */
export type CommitStep = { readonly kind: 'undo' | 'apply'; readonly block: BlockRef }

/** The plan's key in the table of side-chain frames. */
const PLAN_KEY = utf8('commit-plan')

interface PlanReader {
  /** The number of the block at which the plan in progress ends, or undefined if there is no plan. */
  readonly catchingUpTo: number | undefined
  side(key: Uint8Array): Uint8Array | undefined
}

interface PlanWriter {
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
  setCatchingUpTo(number: number | undefined): void
}

/** Reads the plan that is in progress in a view, or returns undefined if there is none. */
export function readPlan(storeView: PlanReader): CommitPlan | undefined {
  // Fast path: the first reader of every commit calls this, and usually there is no plan.
  if (storeView.catchingUpTo === undefined) return undefined
  const bytes = storeView.side(PLAN_KEY)
  return bytes && (JSON.parse(fromUtf8(bytes)) as CommitPlan)
}

/** Stores a plan and marks the store as catching up, so that it is not served until the plan is removed. */
export function putPlan(writer: PlanWriter, plan: CommitPlan): void {
  writer.putSide(PLAN_KEY, utf8(JSON.stringify(plan)))
  writer.setCatchingUpTo(plan.apply.at(-1)?.number ?? commonAncestorNumber(plan))
}

/** Removes the completed plan, so that the store can be served again. */
export function removePlan(writer: PlanWriter): void {
  writer.removeSide(PLAN_KEY)
  writer.setCatchingUpTo(undefined)
}

/** Returns the number of the common ancestor: the last block that the plan keeps. */
export function commonAncestorNumber({ undo, apply }: Pick<CommitPlan, 'undo' | 'apply'>): number {
  const lowest = undo.at(-1) ?? apply[0]
  assert(lowest !== undefined, 'a commit plan must undo or apply at least one block')
  return lowest.number - 1
}

/** Returns the plan's next step for a store at `head`, or undefined if the plan is complete. */
export function nextStep(plan: Pick<CommitPlan, 'undo' | 'apply'>, head: BlockRef): CommitStep | undefined {
  const undone = plan.undo.find((block) => sameBlock(block, head))
  if (undone !== undefined) return { kind: 'undo', block: undone }

  // Apply the block after the head. If the head is not in `apply`, `applied` is -1, which selects the first
  // block.
  const applied = plan.apply.findIndex((block) => sameBlock(block, head))
  const block = plan.apply[applied + 1]
  if (block === undefined) return undefined
  assert(block.number === head.number + 1, 'the next block of a commit plan must follow the head')
  return { kind: 'apply', block }
}
