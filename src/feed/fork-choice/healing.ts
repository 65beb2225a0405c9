/**
 * The rules of fork choice for the frames that heal a gap (docs/internals/fork-choice.md, decision 95).
 *
 * Invariant: no ordinary frame has a parent of level `healing`. Its delta would be applied to a state that is not
 * the one from which it was derived.
 */
import { isHealFrame } from '#chain/block/frame.ts'
import type { CompleteFrame } from './effects.ts'
import type { FeedState } from './machine-state.ts'
import { othersServe } from './ranking.ts'
import { type BlockTree, sideBlocksRetainedAbove } from './tree.ts'

/** Checks whether a frame can join the tree without breaking the invariant. */
export function fitsParent(
  state: FeedState,
  tree: BlockTree,
  { block, parent, level }: Pick<CompleteFrame, 'block' | 'parent' | 'level'>,
): boolean {
  const { healingTo = Number.NEGATIVE_INFINITY, floor, highest, voidFrom } = state
  const hasParent = tree.hasCompleteFrame({ number: block.number - 1, hash: parent }, voidFrom)
  if (isHealFrame(level)) {
    if (state.startBlockNumber === null || !hasParent) return false
    return level === 'healed' || tree.side().every((side) => side.parent !== block.hash)
  }
  if (healingTo < sideBlocksRetainedAbove(floor.number, highest)) return true
  // A parent that is still missing might be needed for healing.
  return hasParent && block.number - 1 > healingTo
}

/**
 * Checks whether a master may publish `healing` and `healed` frames. They keep ordinary frames out before anyone has
 * voted for them, so one master must not impose them on a quorum that has no gap.
 */
export function mayHeal(state: FeedState, producer: string): boolean {
  return state.agree === 1 || state.head.number <= (state.healingTo ?? -1) || !othersServe(state, producer)
}

/** Records that block `number` has got a `healing` frame. */
export function extendGap(state: FeedState, number: number): void {
  const { healingTo = -1 } = state
  if (state.agree > 1) state.confirmedHealingTo ??= healingTo
  state.healingTo = Math.max(healingTo, number)
}

/** Shortens the gap after a fence, which voids all frames that lack their quorum, and the others from block `from` on. */
export function truncateGap(state: FeedState, from: number): void {
  if (state.healingTo === undefined) return
  state.healingTo = Math.min(state.confirmedHealingTo ?? state.healingTo, from - 1)
  delete state.confirmedHealingTo
}
