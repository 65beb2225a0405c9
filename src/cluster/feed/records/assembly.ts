/**
 * Assembles frames from their parts, each of which is one feed record. Each producer (master) has at most one
 * unfinished frame. The first complete frame of a block wins, and joins the tree of blocks from which fork
 * choice selects the head.
 */
import { sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { detectMismatch, recordFirstFrame } from '#cluster/feed/fork-choice/mismatch.ts'
import type { FeedEffect, CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import type { FeedState, ProducerState } from '#cluster/feed/fork-choice/machine-state.ts'
import type { FramePart } from './records.ts'
import { type BlockTree, sideBlocksRetainedAbove } from '#cluster/feed/fork-choice/tree.ts'
import { fitsParent } from '#cluster/feed/fork-choice/healing.ts'

/**
 * Processes one part from the producer `id`, and returns the effects that the feed's reader must execute. If
 * they contain `frameComplete`, the frame is already in the tree.
 */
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

    // Start a new frame only at its first part, and only if the block needs a frame. Otherwise all its parts
    // are ignored, but an alarm is still raised if its delta differs from that of the block's first frame.
    if (part.index !== 0) return effects
    effects.push(...detectMismatch(state, id, part))
    if (!isWanted(state, tree, part)) return effects

    const { kind: _kind, index: _index, bytes: _bytes, contradicts: _contradicts, ...frame } = part
    producer.unfinished = { ...frame, received: 0 }
  }

  const frame = producer.unfinished as NonNullable<ProducerState['unfinished']>
  frame.received++
  effects.push({ kind: 'partKept', producer: id, index: part.index })
  if (frame.received === frame.count) effects.push(...complete(state, tree, id, producer, frame))
  return effects
}

/** Discards a producer's unfinished frame, if it has one. */
export function dropUnfinished(id: string, producer: ProducerState): FeedEffect[] {
  if (producer.unfinished === undefined) return []
  producer.unfinished = undefined
  return [{ kind: 'partsDropped', producer: id }]
}

/** Checks whether `part` is the next part of the producer's unfinished frame. */
function continues({ unfinished }: ProducerState, part: FramePart): boolean {
  return (
    unfinished !== undefined &&
    unfinished.frameDigest === part.frameDigest &&
    unfinished.count === part.count &&
    unfinished.received === part.index &&
    sameBlock(unfinished.block, part.block)
  )
}

/**
 * Checks whether the tree would accept a frame: its block is recent enough to become canonical, it has no
 * frame yet, and its level of verification may follow its parent's (`fitsParent`). Any level may, except
 * around a gap that is being healed.
 */
function isWanted(state: FeedState, tree: BlockTree, frame: Omit<CompleteFrame, 'producer'>): boolean {
  const { block } = frame
  return (
    block.number > sideBlocksRetainedAbove(state.floor.number, state.highest) &&
    !tree.hasCompleteFrame(block) &&
    fitsParent(state, tree, frame)
  )
}

/** Adds a frame whose last part has arrived to the tree, or drops it if it is no longer wanted. */
function complete(
  state: FeedState,
  tree: BlockTree,
  id: string,
  producer: ProducerState,
  unfinished: NonNullable<ProducerState['unfinished']>,
): FeedEffect[] {
  // Check again, because since the first part another producer may have completed its frame, or a block at
  // this height may have been finalized.
  if (!isWanted(state, tree, unfinished))
    return [...detectMismatch(state, id, unfinished), ...dropUnfinished(id, producer)]

  producer.unfinished = undefined
  const { received: _received, count: _count, ...rest } = unfinished
  const frame: CompleteFrame = { ...rest, producer: id }
  tree.add({ block: frame.block, parent: frame.parent })
  recordFirstFrame(state, frame)
  if (frame.level === 'healing') state.healingTo = Math.max(state.healingTo ?? -1, frame.block.number)
  return [{ kind: 'frameComplete', frame }]
}
