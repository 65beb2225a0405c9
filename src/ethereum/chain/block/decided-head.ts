/**
 * The result of fork choice at one feed position: the head, safe and finalized blocks. Heads are ordered by
 * feed position, never by block number, because a reorg can lower the number. A node head has no record on
 * the feed, so it keeps the position of the last head from the feed, and a counter, its *step*, orders it.
 * See `docs/internals/fork-choice.md`.
 */
import { type BlockRef, sameBlock } from './block-ref.ts'

/**
 * The factor between a node head's block number and its lowest `step`. Deriving steps from block numbers
 * makes a new coordinator's steps exceed those of its predecessor, even if the predecessor's last head is
 * unknown.
 */
const STEPS_PER_BLOCK = 1_024

export interface DecidedHead {
  readonly position: number
  /**
   * Set for a node head, which a gateway has taken from a node while the feed or the replicas were stalled.
   * It orders the heads that follow the one decided at `position`.
   */
  readonly step?: number | undefined
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/**
 * A summary of all rollbacks on the feed, which are the records that lowered the number of the head or of the
 * safe block. `head` and `safe` are the feed positions of the last rollback of each. `headFrom` and
 * `safeFrom` are the highest block numbers from which each has ever been lowered.
 */
export type Rollbacks = Readonly<Record<'head' | 'safe' | 'headFrom' | 'safeFrom', number>>
export const NO_ROLLBACKS: Rollbacks = { head: 0, safe: 0, headFrom: 0, safeFrom: 0 }

/**
 * Returns true if `next` has a lower head or safe block than `served`, and no rollback on the feed explains
 * that. A rollback explains it if one came after the position of `served`, and one began at or above the
 * served block's number. If `rollbacks` is unknown, the result is false.
 *
 * If `next` is the later of the two heads, true means that the feed has lost the record that decided
 * `served`.
 */
export function fallsShortOf(
  served: DecidedHead,
  next: DecidedHead,
  rollbacks: Rollbacks | undefined,
): boolean {
  const isShort = (tag: 'head' | 'safe'): boolean =>
    next[tag].number < served[tag].number &&
    rollbacks !== undefined &&
    (rollbacks[tag] <= served.position || rollbacks[`${tag}From`] < served[tag].number)
  return isShort('head') || isShort('safe')
}

type Ordered = Pick<DecidedHead, 'position' | 'step'>

/** Returns true for a head that comes from a node, and not from the feed. */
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

/**
 * Returns true if `next` may follow `served`, when at least one of them is a node head. Feed positions alone
 * then do not show which block is newer, so there are two cases:
 *
 * - If `next` has exactly the step that `stepAfter` gives it, it was chosen with knowledge of `served`. It
 * may then have any block, even a lower one.
 * - Otherwise `next` must be later by position or step, and its block must not be lower. At the same height,
 * a head from the feed must also have the same block.
 */
export function mayFollowNodeHead(served: DecidedHead, next: DecidedHead): boolean {
  const isSamePosition = next.position === served.position
  if (isSamePosition && next.step === stepAfter(served, next.head)) return true

  const isLater = isSamePosition ? (next.step ?? 0) > (served.step ?? 0) : next.position > served.position
  const isAsHigh = isNodeHead(next)
    ? next.head.number === served.head.number
    : sameBlock(next.head, served.head)
  return isLater && (isAsHigh || next.head.number > served.head.number)
}

/**
 * Returns the step of a node head at this block that directly follows `served`. It exceeds the step of
 * `served`, and is at least the lowest step of the new block. It also exceeds the lowest step of the served
 * block, which matters if `served` comes from the feed and so has no step.
 */
export function stepAfter(served: DecidedHead, { number }: BlockRef): number {
  return Math.max(served.step ?? 0, STEPS_PER_BLOCK * served.head.number + 1, STEPS_PER_BLOCK * number) + 1
}
