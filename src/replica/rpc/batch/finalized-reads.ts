/**
 * Decides which requests a replica may serve while it catches up.
 *
 * Every call must select, by number or hash, a finalized block that is in the store, so that the rest of the
 * feed cannot change the result. Any other call (a tag, an unknown hash, a transaction by hash) may depend on
 * blocks that the replica has not reached yet (P3 and P4 in docs/internals/promises.md).
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Call } from '#rpc/envelope.ts'
import { blockSpecOf } from '#rpc/history-reads.ts'
import { methodOf } from '#rpc/method-table.ts'
import { selectedBlocks } from '#rpc/pass-through/pin.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Calls } from './batch-execution.ts'

/**
 * Returns the finalized head at which to serve the batch, or undefined if the replica must be ready first.
 */
export function finalizedHeadFor(
  { items }: Calls,
  snapshot: Snapshot,
  position: number,
): HeadContext | undefined {
  const { heads, prunedTo, catchingUpTo } = snapshot
  if (catchingUpTo !== undefined) return undefined
  // A published snapshot's block is finalized, but it carries the older safe and finalized heads from when it
  // was read. The response reports no head, so it cannot flag a block as unverified.
  const number = Math.min(Math.max(heads.finalized.number, prunedTo), heads.verified.number)
  if (items.some((item) => item.kind === 'call' && newestBlockOf(item.call, snapshot) > number))
    return undefined
  const hash = snapshot.hashAt(number)
  const head = hash && { number, hash }
  return head && { position, head, safe: head, finalized: head }
}

/** Returns the number of the newest block that a call reads, or infinity if that may be any block. */
function newestBlockOf({ method, params }: Call, snapshot: Snapshot): number {
  // A trace may wait for state, and would take a CPU from the applier.
  const spec = methodOf(method)?.costClass === 'compute' ? undefined : blockSpecOf(method)
  const numbers = (spec && selectedBlocks(spec, params))?.map((block) => {
    if (typeof block === 'number') return block
    return (block.by === 'block' ? snapshot.numberOf(block.hash as BlockHash) : undefined) ?? Infinity
  })
  return Math.max(...(numbers ?? [Infinity]))
}
