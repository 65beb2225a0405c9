/**
 * Checks a trace call before it is forwarded. A replica that stores only state or only the index (`--serve`)
 * leaves traces to an execution client, which may be ahead of the served head. The call must therefore not
 * select a block or transaction above that head.
 */
import { type RpcContext, NonCanonicalBlock, findNumber } from '#replica/rpc/view/rpc-context.ts'
import { rawFilter } from '#rpc/decode/filter.ts'
import { blockSelector, hash32 } from '#rpc/decode/params.ts'
import type { Call } from '#rpc/envelope.ts'
import { failed } from '#rpc/errors.ts'
import { methodOf } from '#rpc/method-table.ts'

const BY_TRANSACTION = /^(debug_traceTransaction|trace_(transaction|get|replayTransaction))$/
const BY_BLOCK_HASH = /^debug_(traceBlockByHash|intermediateRoots)$/

/**
 * Rejects a call whose block or transaction is not at or below the served head.
 *
 * @throws RpcFailure, BlockNotYetServed, ForwardRequired
 */
export function precheckTrace({ method, params }: Call, context: RpcContext): void {
  const given: readonly unknown[] = Array.isArray(params) ? params : []
  if (BY_TRANSACTION.test(method)) return rejectUnknownTransaction(hash32(given[0], 0), context)
  const block = BY_BLOCK_HASH.test(method) ? { index: 0, by: 'hash' } : methodOf(method)?.block
  const value = block && given[block.index]
  if (block === undefined || value == null) return
  const range = block.by === 'range' && typeof value === 'object' ? rawFilter(value) : undefined
  for (const named of range ? [range['fromBlock'], range['toBlock']] : [value])
    try {
      if (named != null && findNumber(context, blockSelector(named, block.index)) === undefined)
        throw failed('server', 'header not found')
    } catch (error) {
      if (!(error instanceof NonCanonicalBlock)) throw error
    }
}

function rejectUnknownTransaction(hash: Uint8Array, { snapshot, head }: RpcContext): void {
  if (snapshot.holds === 'state')
    throw failed('limit', 'no replica with --serve index has responded, try again')
  const number = snapshot.transaction(hash)?.number
  // On an attached cluster, an unknown transaction may be older than the store.
  if (number === undefined ? snapshot.chainFrom === 0 : number > head.head.number)
    throw failed('server', 'transaction not found')
}
