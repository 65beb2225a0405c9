/**
 * Decides which requests a replica may serve while it catches up or has halted.
 *
 * Every call must select, by number or hash, a finalized block that is in the store, so that the rest of the
 * feed cannot change the result. Any other call (a tag, an unknown hash, a transaction by hash) may depend on
 * blocks that the replica has not reached yet (P3 and P4 in docs/internals/promises.md).
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { isExplicit, type NamedHash, needOf } from '#ethereum/rpc/methods/need.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { StoreView } from '#store/store-view.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import type { Calls } from './batch.ts'

/**
 * Returns the finalized head at which to serve the batch, or undefined if the replica must be ready first.
 * That includes any time at which the store is moving to another block in several transactions
 * (`catchingUpTo`).
 */
export function finalizedHeadFor(
  { items }: Calls,
  storeView: StoreView,
  position: number,
): HeadContext | undefined {
  const { heads, prunedTo, catchingUpTo } = storeView
  if (catchingUpTo !== undefined) return undefined

  // Find the newest block that is known to be final. That is the finalized head, or `prunedTo` if it is
  // higher, which is the oldest block to which the store can be rolled back. `prunedTo` matters after a start
  // from a snapshot, whose block is finalized although the snapshot records an older finalized head.
  //
  // Ignore `prunedTo` on a replica that began with neither a snapshot nor the full state. That replica may
  // have started at the chain's head, which a reorg can still remove.
  const mayStartAtHead = storeView.hasPartialState && storeView.baseMarker() === undefined
  const finalized = Math.max(heads.finalized.number, mayStartAtHead ? 0 : prunedTo)

  // Serve only blocks up to which every frame is proven (`heads.verified`), because the response reports no
  // head and so cannot flag a block as unverified.
  const number = Math.min(finalized, heads.verified.number)
  if (items.some((item) => item.kind === 'call' && newestBlockOf(item.call, storeView) > number))
    return undefined

  const hash = storeView.hashAt(number)
  const head = hash && { number, hash }
  return head && { position, head, safe: head, finalized: head }
}

/** Returns the number of the newest block that a call reads, or infinity if that may be any block. */
function newestBlockOf({ method, params }: Call, storeView: StoreView): number {
  // Never serve traces and other heavy calls here, because they may wait for state, and would take CPU time
  // from the applier while it catches up.
  if (methodOf(method)?.costClass === 'compute') return Infinity

  // Find the blocks that the call reads. They are `explicit` if it names each one by number or hash.
  const numberOf = ({ hash, by }: NamedHash) => (by === 'block' ? storeView.numberOf(hash) : undefined)
  const need = needOf({ method, params: toClientParams(method, params) }, { numberOf })
  return isExplicit(need) ? (need.range?.to ?? Infinity) : Infinity
}
