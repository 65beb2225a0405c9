/**
 * Detects disputes between masters. Each delta hash that a producer reports for a block is compared with the
 * block's first complete frame. Honest masters derive the same delta, even with different nodes and
 * sources. The feed cannot determine which master is right, so a dispute halts the head until a fence
 * resolves it.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Dispute, FeedEffect, CompleteFrame } from '#feed/fork-choice/effects.ts'
import type { CheckedBlock } from '#feed/records/records.ts'
import type { FeedState } from '#feed/fork-choice/machine-state.ts'
import { isHealFrame } from '#chain/block/frame.ts'

/** Number of blocks to compare. Masters check the same block within a few blocks of each other. */
const COMPARED_BLOCKS = 32

/**
 * Records the delta hash of a block's first complete frame. Blocks that are awaiting votes are never evicted.
 */
export function recordFirstFrame(
  state: FeedState,
  { block, producer, deltaHash, level }: CompleteFrame,
): void {
  const first = { hash: block.hash, producer, deltaHash, level, ...(state.agree > 1 && { votes: [] }) }
  state.firstFrames = [...state.firstFrames, first].filter(
    ({ votes }, i, all) => votes !== undefined || i >= all.length - COMPARED_BLOCKS,
  )
}

/** Removes the recorded delta hashes of blocks whose frames were dropped or voided. */
export function forgetFirstFrames(state: FeedState, blocks: readonly BlockRef[]): void {
  const dropped = new Set(blocks.map(({ hash }) => hash))
  state.firstFrames = state.firstFrames.filter(({ hash }) => !dropped.has(hash))
}

/** Returns an alarm if `producer` reports a different delta hash. Only the first dispute is kept. */
export function detectDispute(state: FeedState, producer: string, reported: CheckedBlock): FeedEffect[] {
  const first = state.firstFrames.find(({ hash }) => hash === reported.block.hash)
  if (first === undefined || first.deltaHash === reported.deltaHash || state.dispute !== undefined) return []
  const { block, level } = reported
  // Masters may divide a gap's difference among its blocks in different ways.
  if (isHealFrame(level) || isHealFrame(first.level)) return []
  const dispute = { producer, block, level, against: first.producer, levelAgainst: first.level }
  if (stopsAtDisputes(state)) state.dispute = dispute
  return [{ kind: 'alarm', alarm: { code: 'dispute', ...dispute } }]
}

/**
 * Checks whether a dispute halts this feed. It does not with a dev node, unless masters must agree: a dev
 * node changes state without a block, so its masters may differ although none is wrong.
 */
function stopsAtDisputes({ allowRewind, agree }: FeedState): boolean {
  return !allowRewind || agree > 1
}

/** Formats a dispute for operators. The master whose frame was accepted is listed first. */
export function describeDispute({ block, against, levelAgainst, producer, level }: Dispute): string {
  return `${against} (level ${levelAgainst}) and ${producer} (level ${level}) differ about block ${block.number}`
}
