/**
 * Detects that two masters have derived different changes for one block (decision 103). Correct masters
 * derive the same delta, whichever nodes and change sources they use. A master whose delta differs from those
 * on the feed publishes its own frame too, which exposes the mismatch.
 *
 * A mismatch does not affect fork choice, because the first complete frame wins. It is kept in the fork
 * choice state so that every reader of the feed reports it, even after a restart, until a new generation
 * replaces the feed.
 */
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { FramePart } from '#cluster/feed/records/records.ts'
import type { CompleteFrame, FeedEffect, Mismatch } from './effects.ts'
import type { FeedState } from './machine-state.ts'

/**
 * Number of recent blocks whose delta hashes every reader keeps. A master that lags further has compared its
 * frame itself, and says which one it `contradicts`.
 */
const COMPARED_BLOCKS = 32

/** Records the delta hash of a block's first complete frame. */
export function recordFirstFrame(
  state: FeedState,
  { block, producer, deltaHash, level }: CompleteFrame,
): void {
  const first = { hash: block.hash, producer, deltaHash, level }
  state.firstFrames = [...state.firstFrames, first].slice(-COMPARED_BLOCKS)
}

/** Compares a frame with the first one of its block. Returns an alarm for the feed's first mismatch. */
export function detectMismatch(
  state: FeedState,
  producer: string,
  { block, deltaHash, level, contradicts }: Pick<FramePart, 'block' | 'deltaHash' | 'level' | 'contradicts'>,
): FeedEffect[] {
  const remembered = state.firstFrames.find(({ hash }) => hash === block.hash)
  const first = remembered ?? contradicts
  if (first === undefined || remembered?.deltaHash === deltaHash || state.mismatch !== undefined) return []

  // Allow the deltas to differ on a dev node's feed (`allowRewind`), because such a node can change its state
  // without a block. Allow it also while a gap is healed, because masters may divide the gap's changes among
  // its blocks in different ways.
  if (state.allowRewind || isHealFrame(level) || isHealFrame(first.level)) return []

  state.mismatch = { block, producer, level, against: first.producer, levelAgainst: first.level }
  return [{ kind: 'alarm', alarm: { code: 'mismatch', ...state.mismatch } }]
}

/** Formats a mismatch for operators. The master whose frame was accepted is listed first. */
export function describeMismatch({ block, against, levelAgainst, producer, level }: Mismatch): string {
  return `${against} (level ${levelAgainst}) and ${producer} (level ${level}) differ about block ${block.number}`
}
