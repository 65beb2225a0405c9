/**
 * Assembles frames from their parts. Each producer has at most one unfinished frame, and the first complete
 * frame of a block wins.
 */
import { sameBlock } from '#chain/block/block-ref.ts'
import { isHealFrame } from '#chain/block/frame.ts'
import { detectDispute, recordFirstFrame } from '#feed/fork-choice/disputes/disputes.ts'
import type { FeedEffect, CompleteFrame } from '#feed/fork-choice/effects.ts'
import type { FeedState, ProducerState } from '#feed/fork-choice/machine-state.ts'
import type { FramePart } from './records.ts'
import { type BlockTree, sideBlocksRetainedAbove } from '#feed/fork-choice/tree.ts'
import { extendGap, fitsParent, mayHeal } from '#feed/fork-choice/healing.ts'

/** Processes one part. If the effects contain `frameComplete`, the frame is already in the tree. */
export function addPart(
  state: FeedState,
  tree: BlockTree,
  id: string,
  producer: ProducerState,
  part: FramePart,
): FeedEffect[] {
  const effects: FeedEffect[] = []
  if (!continues(producer, part)) {
    effects.push(...dropUnfinished(id, producer))
    // The frame's first part is missing, or the block does not need a frame. All parts of this frame are
    // ignored.
    if (part.index !== 0) return effects
    effects.push(...detectDispute(state, id, part))
    if (!isWanted(state, tree, id, part)) return effects
    const { kind: _kind, index: _index, bytes: _bytes, ...frame } = part
    producer.unfinished = { ...frame, received: 0 }
  }
  const frame = producer.unfinished as NonNullable<ProducerState['unfinished']>
  frame.received++
  effects.push({ kind: 'partKept', producer: id, index: part.index })
  if (frame.received === frame.count) effects.push(...complete(state, tree, id, producer, frame))
  return effects
}

export function dropUnfinished(id: string, producer: ProducerState): FeedEffect[] {
  if (producer.unfinished === undefined) return []
  producer.unfinished = undefined
  return [{ kind: 'partsDropped', producer: id }]
}

function continues({ unfinished }: ProducerState, part: FramePart): boolean {
  return (
    unfinished !== undefined &&
    unfinished.frameDigest === part.frameDigest &&
    unfinished.count === part.count &&
    unfinished.received === part.index &&
    sameBlock(unfinished.block, part.block)
  )
}

function isWanted(
  state: FeedState,
  tree: BlockTree,
  id: string,
  frame: Omit<CompleteFrame, 'producer'>,
): boolean {
  const { block } = frame
  if (state.dispute !== undefined) return false // the fence that ends it would make the frame void
  if (isHealFrame(frame.level) && !mayHeal(state, id)) return false
  return (
    block.number > sideBlocksRetainedAbove(state.floor.number, state.highest) &&
    !tree.hasCompleteFrame(block, state.voidFrom) &&
    fitsParent(state, tree, frame)
  )
}

function complete(
  state: FeedState,
  tree: BlockTree,
  id: string,
  producer: ProducerState,
  unfinished: NonNullable<ProducerState['unfinished']>,
): FeedEffect[] {
  // Since the first part, another producer may have completed its frame, or the block may have been
  // finalized.
  if (!isWanted(state, tree, id, unfinished))
    return [...detectDispute(state, id, unfinished), ...dropUnfinished(id, producer)]
  producer.unfinished = undefined
  const { received: _received, count: _count, ...rest } = unfinished
  const frame: CompleteFrame = { ...rest, producer: id }
  tree.add({ block: frame.block, parent: frame.parent })
  recordFirstFrame(state, frame)
  if (frame.level === 'healing') extendGap(state, frame.block.number)
  return [{ kind: 'frameComplete', frame }]
}
