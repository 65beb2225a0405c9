/**
 * The result of fork choice at one feed position: the head, safe and finalized blocks. Heads are ordered by
 * feed position alone, never by block number. See `docs/internals/fork-choice.md`.
 */
import { type BlockRef, sameBlock } from './block-ref.ts'

export interface DecidedHead {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/** Returns whether two heads have the same feed position and the same head, safe and finalized blocks. */
export function sameHead(a: DecidedHead, b: DecidedHead): boolean {
  return (
    a.position === b.position &&
    sameBlock(a.head, b.head) &&
    sameBlock(a.safe, b.safe) &&
    sameBlock(a.finalized, b.finalized)
  )
}
