/**
 * Detects disputes between masters. Each delta hash that a producer reports for a block is compared with the
 * block's first complete frame. Honest masters derive the same delta, even with different clients and
 * sources. The feed cannot determine which master is right, so a dispute halts the head until a fence
 * resolves it.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Dispute, FeedEffect, WholeFrame } from '#feed/fork-choice/effects.ts'
import type { Checked } from '#feed/records/records.ts'
import type { FeedState } from '#feed/fork-choice/machine-state.ts'

/** Number of blocks to compare. Masters check the same block within a few blocks of each other. */
const COMPARED_BLOCKS = 32

/**
 * Records the delta hash of a block's first complete frame. Blocks that are awaiting votes are never evicted.
 */
export function firstWord(state: FeedState, { block, producer, deltaHash, level }: WholeFrame): void {
  const word = { hash: block.hash, producer, deltaHash, level, ...(state.agree > 1 && { votes: [] }) }
  state.firstWords = [...state.firstWords, word].filter(
    ({ votes }, i, all) => votes !== undefined || i >= all.length - COMPARED_BLOCKS,
  )
}

/** Removes the recorded delta hashes of blocks whose frames were dropped or voided. */
export function forgetWords(state: FeedState, blocks: readonly BlockRef[]): void {
  const gone = new Set(blocks.map(({ hash }) => hash))
  state.firstWords = state.firstWords.filter(({ hash }) => !gone.has(hash))
}

/** Returns an alarm if `producer` reports a different delta hash. Only the first dispute is kept. */
export function disputed(state: FeedState, producer: string, said: Checked): FeedEffect[] {
  const first = state.firstWords.find(({ hash }) => hash === said.block.hash)
  if (first === undefined || first.deltaHash === said.deltaHash || state.dispute !== undefined) return []
  const { block, level } = said
  const dispute = { producer, block, level, against: first.producer, levelAgainst: first.level }
  if (stopsAtDisputes(state)) state.dispute = dispute
  return [{ kind: 'alarm', alarm: { code: 'dispute', ...dispute } }]
}

/**
 * A dev node changes its state without a block, so its masters may differ although none is wrong.
 */
function stopsAtDisputes({ goesBack, agree }: FeedState): boolean {
  return !goesBack || agree > 1
}

/** Formats a dispute for operators. The master whose frame was accepted is listed first. */
export function describeDispute({ block, against, levelAgainst, producer, level }: Dispute): string {
  return `${against} (level ${levelAgainst}) and ${producer} (level ${level}) differ about block ${block.number}`
}
