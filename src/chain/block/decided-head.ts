/**
 * The result of fork choice at one feed position: the head, safe and finalized blocks. Heads are ordered by
 * feed position and step, never by block number. See `docs/internals/fork-choice.md`.
 */
import { type BlockRef, sameBlock } from './block-ref.ts'

export interface DecidedHead {
  readonly position: number
  /**
   * Set for a node head, which a gateway has taken from an execution client while the feed or the replicas were stalled.
   * It orders the heads that follow the one decided at `position`.
   */
  readonly step?: number | undefined
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

type Ordered = Pick<DecidedHead, 'position' | 'step'>

/** Returns true for a head that comes from an execution client, and not from the feed. */
export function isNodeHead(head: Ordered | undefined): boolean {
  return head?.step !== undefined
}

/** Orders two heads. The result is negative if `a` is earlier. */
export function compareHeads(a: Ordered, b: Ordered): number {
  return a.position - b.position || (a.step ?? 0) - (b.step ?? 0)
}

/** Returns a number that changes whenever the served head moves. It does not order heads. */
export function headId(head: Ordered | undefined): number | undefined {
  return head?.step === undefined ? head?.position : -head.step
}

/** Returns whether two heads have the same position and the same head, safe and finalized blocks. */
export function sameHead(a: DecidedHead, b: DecidedHead): boolean {
  return (
    compareHeads(a, b) === 0 &&
    sameBlock(a.head, b.head) &&
    sameBlock(a.safe, b.safe) &&
    sameBlock(a.finalized, b.finalized)
  )
}
