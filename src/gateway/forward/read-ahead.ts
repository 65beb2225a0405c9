/**
 * Decides which forwarded reads may see a block after the served head. Any read may, unless it is known not to,
 * so a new method is safe by default.
 */
import { methodOf } from '#rpc/method-table.ts'
import type { ForwardRequest, ForwardResponse } from './master-request.ts'
import { needsMasterToConfirmAbsence } from './transaction-lookup.ts'

/** Methods about the node itself. `eth_syncing` is how a caller learns that the served head lags. */
const ABOUT_THE_NODE = /^(net_|web3_|admin_|rpc_|eth_(syncing|chainId)$)/
/** Methods that select a block first, although the method table gives no position. */
const BLOCK_FIRST = /^debug_getRaw(Block|Header|Receipts)$/
const QUANTITY = /^0x[\da-f]{1,16}$/i

/** Returns false if a call reads only blocks up to number `served`, or if its response is rewritten as of that block. */
export function mayReadAhead({ method, params, held, at }: ForwardRequest, served: number): boolean {
  if (ABOUT_THE_NODE.test(method) || needsMasterToConfirmAbsence(method)) return false
  const index = methodOf(method)?.block?.index ?? (BLOCK_FIRST.test(method) ? 0 : undefined)
  const given = index !== undefined && Array.isArray(params) ? params[index] : undefined
  // A range that starts before the feed is forwarded whatever its end is.
  const last: unknown = given?.toBlock ?? given?.blockNumber ?? given
  if (typeof last === 'string' && QUANTITY.test(last)) return Number(last) > served
  return last === 'pending' || (last !== 'earliest' && held !== true && at === undefined)
}

/** Makes a response that was computed from an earlier one carry the later of their two heads. */
export function derivedFrom(earlier: ForwardResponse, response: ForwardResponse): ForwardResponse {
  const { clientHead } = earlier
  const isLater = clientHead !== undefined && clientHead.number > (response.clientHead?.number ?? -1)
  return isLater ? { ...response, clientHead } : response
}
