/**
 * The rules of fork choice for the frames that heal a gap (docs/internals/fork-choice.md, decision 95).
 *
 * Invariant: no ordinary frame has a parent of level `healing`. Its delta would be applied to a state that is not
 * the one from which it was derived.
 */
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { CompleteFrame } from './effects.ts'
import type { FeedState } from './machine-state.ts'
import { type BlockTree, sideBlocksRetainedAbove } from './tree.ts'

/** Checks whether a frame can join the tree without breaking the invariant. */
export function fitsParent(
  state: FeedState,
  tree: BlockTree,
  { block, parent, level }: Pick<CompleteFrame, 'block' | 'parent' | 'level'>,
): boolean {
  const { healingTo = Number.NEGATIVE_INFINITY, floor, highest } = state
  const hasParent = tree.hasCompleteFrame({ number: block.number - 1, hash: parent })
  if (isHealFrame(level)) {
    if (state.startBlockNumber === null || !hasParent) return false
    return level === 'healed' || tree.side().every((side) => side.parent !== block.hash)
  }
  if (healingTo < sideBlocksRetainedAbove(floor.number, highest)) return true
  // A parent that is still missing might be needed for healing.
  return hasParent && block.number - 1 > healingTo
}
