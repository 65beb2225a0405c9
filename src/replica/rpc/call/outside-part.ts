/**
 * A replica with one part leaves traces to an execution client, which may be ahead of the served head. So the replica
 * first makes sure that the call names no block or transaction above that head.
 */
import { type AnswerContext, Beside, findNumber } from '#replica/rpc/view/answer-context.ts'
import { writtenFilter } from '#rpc/decode/filter.ts'
import { blockPlace, hash32 } from '#rpc/decode/params.ts'
import type { Call } from '#rpc/envelope.ts'
import { failed } from '#rpc/errors.ts'
import { methodOf } from '#rpc/method-table.ts'

const BY_TRANSACTION = /^(debug_traceTransaction|trace_(transaction|get|replayTransaction))$/
const BY_BLOCK_HASH = /^debug_(traceBlockByHash|intermediateRoots)$/

/** @throws RpcFailure, NotHereYet, ForwardWanted */
export function refuseUnserved({ method, params }: Call, context: AnswerContext): void {
  const given: readonly unknown[] = Array.isArray(params) ? params : []
  if (BY_TRANSACTION.test(method)) return refuseUnknownTransaction(hash32(given[0], 0), context)
  const block = BY_BLOCK_HASH.test(method) ? { index: 0, by: 'hash' } : methodOf(method)?.block
  const value = block && given[block.index]
  if (block === undefined || value == null) return
  const range = block.by === 'range' && typeof value === 'object' ? writtenFilter(value) : undefined
  for (const named of range ? [range['fromBlock'], range['toBlock']] : [value])
    try {
      if (named != null && findNumber(context, blockPlace(named, block.index)) === undefined)
        throw failed('server', 'header not found')
    } catch (thrown) {
      if (!(thrown instanceof Beside)) throw thrown
    }
}

function refuseUnknownTransaction(hash: Uint8Array, { snapshot, head }: AnswerContext): void {
  if (snapshot.holds === 'state')
    throw failed('limit', 'no replica with --serve index has answered, try again')
  const number = snapshot.transaction(hash)?.number
  // Beside a running node, an unknown transaction may be older than the store.
  if (number === undefined ? snapshot.chainFrom === 0 : number > head.head.number)
    throw failed('server', 'transaction not found')
}
