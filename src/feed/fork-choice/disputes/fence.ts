/**
 * Fencing: excludes a master from the feed and voids all frames from a given block on.
 *
 * The frames of all masters are voided, because an honest master may have built on a wrong frame. The
 * remaining masters derive those blocks again. The head stays on the void blocks until the new frames reach
 * its number, and then a single head move replaces them (head-selection.ts).
 */
import type { MachineState } from '#feed/fork-choice/base.ts'
import type { FeedEffect } from '#feed/fork-choice/effects.ts'
import type { Fence } from '#feed/records/records.ts'
import type { FeedState } from '#feed/fork-choice/machine-state.ts'
import { truncateGap } from '#feed/fork-choice/healing.ts'
import { sideBlocksRetainedAbove } from '#feed/fork-choice/tree.ts'
import { forgetFirstFrames } from './disputes.ts'

/** Above this limit the oldest fence is forgotten. */
const FENCED_MAX = 64

/**
 * Applies a fence record. The caller drops unfinished frames.
 *
 * @returns undefined if the fence is ignored, for example because it was appended twice.
 */
export function applyFence({ state, tree }: MachineState, fence: Fence): FeedEffect | undefined {
  const { master } = fence
  const isKnown = state.fenced.some((known) => known.master === master && known.from <= fence.from)
  if (isKnown) return undefined
  const from = Math.min(Math.max(fence.from, lowestToUndo(state)), state.voidFrom ?? state.head.number + 1)
  const blocks = [...tree.dropSide(), ...tree.canonical().filter(({ number }) => number >= from)]
  if (!leavesDispute({ state, tree }, master, from)) state.dispute = undefined
  state.fenced = [...state.fenced.slice(1 - FENCED_MAX), { master, from: fence.from }]
  state.voidFrom = from <= state.head.number ? from : undefined
  forgetFirstFrames(state, blocks)
  truncateGap(state, from)
  state.revision++
  if (state.leader === master) state.leader = undefined
  for (const producer of state.producers.values()) {
    producer.event = undefined
    delete producer.proposal // the gap may have been the fenced master's doing
  }
  return { kind: 'fenced', master, from, blocks }
}

export function isFenced({ fenced }: FeedState, id: string): boolean {
  return fenced.some(({ master }) => master === id)
}

/**
 * Returns the reason why a fence would not have the effect that its operator expects, or undefined if it
 * would.
 */
export function validateFence({ state, tree }: MachineState, { master, from }: Fence): string | undefined {
  if (!state.producers.has(master) && !isFenced(state, master))
    return `the feed has no master ${master}, only ${[...state.producers.keys()].join(', ')}`
  const lowest = lowestToUndo(state)
  if (from < lowest)
    return `blocks below ${lowest} cannot be undone any more: pass --from ${lowest} if their frames are correct, or else start a new feed`
  if (leavesDispute({ state, tree }, master, from))
    return `the disputed frame of block ${state.dispute?.block.number} would stay on the chain: pass a lower --from`
  return undefined
}

function lowestToUndo({ floor, highest }: FeedState): number {
  return sideBlocksRetainedAbove(floor.number, highest) + 1
}

/**
 * Checks whether the dispute would outlast a fence: its frame stays on the chain, and the master that
 * contradicts it is still trusted.
 */
function leavesDispute({ state, tree }: MachineState, master: string, from: number): boolean {
  const { dispute } = state
  if (dispute === undefined || dispute.producer === master) return false
  return dispute.block.number < from && tree.isCanonical(dispute.block)
}
