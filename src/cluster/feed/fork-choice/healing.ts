/**
 * The rules of fork choice for the frames that heal a gap (docs/internals/fork-choice.md, decision 95). After
 * a frame of level `healing`, the state is not yet that of its block. The frame of level `healed` ends the
 * gap, and restores the true state. A frame of any other level is called ordinary here.
 *
 * Invariant: no ordinary frame has a parent of level `healing`. Its delta would be applied to a state that is
 * not the one from which it was derived.
 */
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { CompleteFrame } from './effects.ts'
import type { FeedState } from './machine-state.ts'
import { type BlockTree, sideBlocksRetainedAbove } from './tree.ts'

/**
 * Checks whether a frame can join the tree of blocks without giving an ordinary frame a parent of level
 * `healing`. A `healing` or `healed` frame needs an attached feed, and a parent that has a frame. An ordinary
 * frame needs a parent above `state.healingTo`, the highest block with a `healing` frame, until that block is
 * too old to get a child.
 */
export function fitsParent(
  state: FeedState,
  tree: BlockTree,
  { block, parent, level }: Pick<CompleteFrame, 'block' | 'parent' | 'level'>,
): boolean {
  const { healingTo = Number.NEGATIVE_INFINITY, floor, highest } = state
  const hasParent = tree.hasCompleteFrame({ number: block.number - 1, hash: parent })

  if (isHealFrame(level)) {
    if (state.startBlockNumber === null || !hasParent) return false
    if (level === 'healed') return true

    // Refuse a `healing` frame if a child of its block has arrived first, because that child may be ordinary.
    return tree.side().every((side) => side.parent !== block.hash)
  }

  // An ordinary frame always fits once the children of all `healing` blocks are too old to be kept: at or
  // below `floor`, which is never undone, or far below the `highest` head so far.
  if (healingTo < sideBlocksRetainedAbove(floor.number, highest)) return true

  // Until then, require a parent above all `healing` blocks. It must be present, or it might yet arrive as `healing`.
  return hasParent && block.number - 1 > healingTo
}
