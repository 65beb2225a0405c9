/**
 * Finds the bodies that a replica may answer while it catches up. Each call must name a final block that the
 * store has, by number or by hash. The rest of the feed cannot change such an answer. Any other call may depend
 * on blocks that the replica has not reached: a tag, an unknown hash, a transaction by its hash (P3, P4).
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { logFilter } from '#rpc/decode/filter.ts'
import { type BlockPlace, blockPlace } from '#rpc/decode/params.ts'
import type { Call } from '#rpc/envelope.ts'
import { RpcFailure } from '#rpc/errors.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Calls } from './answer-body.ts'

/** Their first parameter is a block, although the table of methods does not say so. */
const BLOCK_FIRST =
  /^(eth_get(Block|Header|BlockTransactionCount)ByHash|eth_get\w+ByBlockHash\w*|debug_getRaw(Block|Header|Receipts))$/

/** The head at which the body can be answered; undefined if the body must wait until the replica is ready. */
export function finalHeadFor(
  { items }: Calls,
  snapshot: Snapshot,
  position: number,
): HeadContext | undefined {
  const { heads, historyFrom, catchingUpTo } = snapshot
  if (catchingUpTo !== undefined) return undefined
  // A snapshot is published when its block is final, but it has the older marks of the time when it was read.
  // The answer names no head, so it cannot tell that a block is not verified.
  const number = Math.min(Math.max(heads.finalized.number, historyFrom), heads.verified.number)
  const isFinal = (place: BlockPlace | undefined): boolean => {
    if (place === undefined || place.kind === 'tag') return false
    const named = place.kind === 'number' ? place.number : snapshot.numberOf(place.hash)
    return named !== undefined && named <= number
  }
  if (!items.every((item) => item.kind !== 'call' || placesIn(item.call).every(isFinal))) return undefined
  const hash = snapshot.hashAt(number)
  const head = hash && { number, hash }
  return head && { position, head, safe: head, finalized: head }
}

/** Undefined stands for a block that the call leaves to the head, and for parameters that cannot be read. */
function placesIn({ method, params }: Call): readonly (BlockPlace | undefined)[] {
  const known = methodOf(method)
  const index = BLOCK_FIRST.test(method) ? 0 : known?.block?.index
  const value: unknown = index !== undefined && Array.isArray(params) ? params[index] : undefined
  // A trace may wait for state, and would take a core from the applier.
  if (value == null || known?.lane === 'compute') return [undefined]
  try {
    if (known?.block?.by !== 'range') return [blockPlace(value, 0)]
    const { where } = logFilter(value, 0)
    if (where.kind === 'range') return [where.from, where.to]
    return [{ kind: 'hash', hash: where.hash, requireCanonical: true }]
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return [undefined]
    throw thrown
  }
}
