/**
 * The cache key of a forwarded call whose response depends only on blocks of the served chain, such as a trace.
 *
 * The key contains the hash of the call's newest block. A replica finds that hash anew for each request, from
 * the call's numbers, tags or transaction hash. A reorg therefore invalidates no entry: the same request just
 * gets another key.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { isImpermanent, keyOf } from '#ethereum/rpc/methods/cache-rules.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { isExplicit, type Need } from '#ethereum/rpc/methods/need.ts'
import { traceOptionsOf, withTraceOptions } from '#ethereum/rpc/node-load/trace-options.ts'
import type { ForwardRequest } from './master-request.ts'
import { type KnownBlocks, needAt } from './pin.ts'

interface Context {
  readonly head: HeadContext
  /** The blocks that the call selects, as far as a replica has found them. */
  readonly known: KnownBlocks
  /**
   * The gas cap that Drover applies to calls. The key needs it, because the parameters omit it when it equals
   * the node's own cap.
   */
  readonly callGasMax: number
}

/**
 * Returns a key that is the same at every head, and for the usual spellings of a call. Returns undefined if the
 * response may change, or if the replica does not know the call's blocks.
 *
 * @param request a call whose block tags `pin` has replaced with the served blocks
 */
export function blockKeyOf(
  request: ForwardRequest,
  { head, known, callGasMax }: Context,
): string | undefined {
  const { method, params } = request

  // Cache no call that reads the transaction pool, or whose result may differ later for the same block.
  if (!Array.isArray(params) || hasTrait(method, 'readsPool') || isImpermanent({ method, params }))
    return undefined

  const need = needAt(request, head, known)
  const hash = newestHash(need, known)
  if (hash === undefined) return undefined

  // Build the key from the trace options as a master sends them, but without the timeout, which has no effect
  // on a complete trace. If the call names its block by hash (`named`), pass that block's number, so that the
  // call shares its key with the variant by number.
  const sent = traceOptionsOf(request) ? withTraceOptions(request, { timeout: undefined }) : params
  return `${hash} ${callGasMax} ${keyOf({ method, params: sent }, need.named && need.range?.to)}`
}

/**
 * Returns the hash of the newest block that a call reads, which determines all the earlier ones. Returns
 * undefined if that hash is unknown, or unless the call names each of its blocks by number or hash
 * (`isExplicit`).
 */
function newestHash(need: Need, known: KnownBlocks): BlockHash | undefined {
  const { range } = need
  if (range === undefined || !isExplicit(need)) return undefined
  return known.find((block) => block?.number === range.to)?.hash
}
