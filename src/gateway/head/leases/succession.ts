/**
 * Safety check for a gateway group that moves to another feed: decides whether a head of that feed may follow
 * the served head. Two feeds share no order of positions, so their blocks are compared.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * Returns whether a block is on the chain of the other feed's head, or undefined if its replicas cannot
 * determine that.
 */
export type HasBlock = (block: BlockRef) => boolean | undefined

/**
 * Why a head of another feed may not follow the served head:
 * - `behind`: its block is lower.
 * - `lowerFinalized`: its finalized or safe block is lower.
 * - `unknown`: its chain could not be checked for the served finalized block.
 * - `sibling`: it has another block at the served height.
 * - `conflict`: its chain lacks the served finalized block.
 */
export type Objection = 'behind' | 'lowerFinalized' | 'unknown' | 'sibling' | 'conflict'

/** Returns an objection that follows from block numbers alone, without querying the chain. */
export function objectionByNumbers(served: DecidedHead, next: DecidedHead): Objection | undefined {
  if (next.head.number < served.head.number) return 'behind'
  return next.finalized.number < served.finalized.number ? 'lowerFinalized' : undefined
}

/**
 * Returns why `next` may not follow `served`, or undefined if callers would see the same block, a descendant,
 * or an ordinary reorg to a higher block.
 */
export function objectionTo(served: DecidedHead, next: DecidedHead, has: HasBlock): Objection | undefined {
  const early = objectionByNumbers(served, next)
  if (early !== undefined) return early

  if (has(served.head) !== true) {
    if (next.head.number === served.head.number) return 'sibling'
    if (has(served.finalized) !== true) return has(served.finalized) === false ? 'conflict' : 'unknown'
  }

  // Reject a lower safe block, because the feed may merely lag. Accept it if a reorg has removed the served
  // safe block.
  return next.safe.number < served.safe.number && has(served.safe) !== false ? 'lowerFinalized' : undefined
}
