/**
 * The result of fork choice at one feed position: the head, safe and finalized blocks. Heads are ordered by
 * feed position and step, never by block number. See `docs/internals/fork-choice.md`.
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
 * The feed positions at which fork choice last lowered the head and the safe block, and the highest block numbers from
 * which it has ever lowered them.
 */
export type Rollbacks = Readonly<Record<'head' | 'safe' | 'headFrom' | 'safeFrom', number>>
export const NO_ROLLBACKS: Rollbacks = { head: 0, safe: 0, headFrom: 0, safeFrom: 0 }

/**
 * Returns true if `next` has a lower head or safe block than `served`, and no rollback on the feed explains
 * that. If `next` is the later of the two heads, this means that the feed has lost the record that decided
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
 * Returns true if `next` may follow `served`, when at least one of them is a node head. Feed positions then
 * do not order the blocks. So only the direct successor of `served`, which was chosen with knowledge of it,
 * may have a lower block. Any other head must be later and must not be lower.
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

/** Returns the step of a node head at this block that directly follows `served`. */
export function stepAfter(served: DecidedHead, { number }: BlockRef): number {
  return Math.max(served.step ?? 0, STEPS_PER_BLOCK * served.head.number + 1, STEPS_PER_BLOCK * number) + 1
}
