/** One decided state of the feed, and the feed position that decided it. Heads are ordered by position alone, never by number. */
import { type BlockRef, sameBlock } from './block-ref.ts'

export interface DecidedHead {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

export function sameHead(a: DecidedHead, b: DecidedHead): boolean {
  return (
    a.position === b.position &&
    sameBlock(a.head, b.head) &&
    sameBlock(a.safe, b.safe) &&
    sameBlock(a.finalized, b.finalized)
  )
}
