/**
 * Decides which requests a replica may serve while it catches up.
 *
 * Every call must select, by number or hash, a finalized block that is in the store, so that the rest of the
 * feed cannot change the result. Any other call (a tag, an unknown hash, a transaction by hash) may depend on
 * blocks that the replica has not reached yet (P3 and P4 in docs/internals/promises.md).
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { logFilter } from '#rpc/decode/filter.ts'
import { type BlockSelector, blockSelector } from '#rpc/decode/params.ts'
import type { Call } from '#rpc/envelope.ts'
import { RpcFailure } from '#rpc/errors.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Calls } from './batch-execution.ts'

/** Methods whose first parameter is a block, although the method table does not declare it. */
const BLOCK_FIRST =
  /^(eth_get(Block|Header|BlockTransactionCount)ByHash|eth_get\w+ByBlockHash\w*|debug_getRaw(Block|Header|Receipts))$/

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
  const isFinalized = (selector: BlockSelector | undefined): boolean => {
    if (selector === undefined || selector.kind === 'tag') return false
    const named = selector.kind === 'number' ? selector.number : snapshot.numberOf(selector.hash)
    return named !== undefined && named <= number
  }
  if (!items.every((item) => item.kind !== 'call' || selectorsIn(item.call).every(isFinalized)))
    return undefined
  const hash = snapshot.hashAt(number)
  const head = hash && { number, hash }
  return head && { position, head, safe: head, finalized: head }
}

/** Lists the blocks that a call selects. Undefined stands for an implicit head or unparsable parameters. */
function selectorsIn({ method, params }: Call): readonly (BlockSelector | undefined)[] {
  const known = methodOf(method)
  const index = BLOCK_FIRST.test(method) ? 0 : known?.block?.index
  const value: unknown = index !== undefined && Array.isArray(params) ? params[index] : undefined
  // A trace may wait for state, and would take a CPU from the applier.
  if (value == null || known?.costClass === 'compute') return [undefined]
  try {
    if (known?.block?.by !== 'range') return [blockSelector(value, 0)]
    const { where } = logFilter(value, 0)
    if (where.kind === 'range') return [where.from, where.to]
    return [{ kind: 'hash', hash: where.hash, requireCanonical: true }]
  } catch (error) {
    if (error instanceof RpcFailure) return [undefined]
    throw error
  }
}
