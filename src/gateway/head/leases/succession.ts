/** Whether a head of another feed may follow the served head. Two feeds have no common order, so their blocks decide. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { DecidedHead } from '#chain/block/decided-head.ts'

/** Whether a block is on the chain of the other feed's head; undefined if its replicas cannot tell. */
export type HasBlock = (block: BlockRef) => boolean | undefined

export type Objection = 'behind' | 'lessFinal' | 'unknown' | 'beside' | 'conflict'

/** The objections that need no look at the chain. */
export function objectionByNumbers(served: DecidedHead, next: DecidedHead): Objection | undefined {
  if (next.head.number < served.head.number) return 'behind'
  return next.finalized.number < served.finalized.number ? 'lessFinal' : undefined
}

/** Undefined if users would see the same block, a descendant, or an ordinary reorganisation to a higher block. */
export function objectionTo(served: DecidedHead, next: DecidedHead, has: HasBlock): Objection | undefined {
  const early = objectionByNumbers(served, next)
  if (early !== undefined) return early
  if (has(served.head) !== true) {
    if (next.head.number === served.head.number) return 'beside'
    if (has(served.finalized) !== true) return has(served.finalized) === false ? 'conflict' : 'unknown'
  }
  // The safe block may go down only with a reorganisation that removes it.
  return next.safe.number < served.safe.number && has(served.safe) !== false ? 'lessFinal' : undefined
}
