/**
 * The checks of the block parameters of the methods that replicas serve, and geth's response to each
 * method for a block that it does not know. A gateway needs most of them only while it has no replica (stand-in.ts).
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { EMPTY_FEE_HISTORY, feeHistoryParams } from '#ethereum/rpc/decode/fee-history.ts'
import { checkAlternatives, type LogFilter, logFilter } from '#ethereum/rpc/decode/filter.ts'
import { blockSelector, LATEST } from '#ethereum/rpc/decode/params.ts'
import { tracedBlock } from '#ethereum/rpc/decode/traced-block.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { Call } from '#gateway/calls/calls.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import {
  type NamedHash,
  needOf,
  partReadBy,
  queriedRange,
  type SelectedBlock,
} from '#ethereum/rpc/methods/need.ts'
import { hasTrait, type Method, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { overRangeLimit, tooManyBlocks, traceRangeTooLarge } from '#ethereum/rpc/server/size-errors.ts'
import { type ForwardResponse, toForwardResponse } from './master-request.ts'
import { hasEffect } from '#ethereum/rpc/methods/effects.ts'
import { gethFilterRange, gethUnknownBlock } from '#ethereum/rpc/dialect/trace-format.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'

/** Returns the selectors of the parent of a block in RLP. geth looks it up by number, and then by hash. */
export function parentSelectors(rlp: string): readonly string[] {
  const { number, parentHash } = tracedBlock(fromHex(rlp.toLowerCase() as Hex)).header
  return [quantityText(number - 1), parentHash]
}

/**
 * Makes the checks of a valid call that depend on its tags, which pinning replaces.
 *
 * @throws RpcFailure if a tag has no served block yet, or a filter is invalid
 */
export function checkAtHead(call: Call, head: HeadContext, settings: GatewayEnforced): void {
  if (call.method === 'eth_getLogs')
    return checkFilter(logFilter((call.params as [unknown])[0], 0), head, settings.logQueryLimit)
  if (call.method === 'trace_filter' && call.traceFormat === 'geth') {
    const filter = TRACE_PARAMS.geth.trace_filter(call.given)
    if (filter.blockHash === undefined) gethFilterRange(filter, head, settings.traceFilterBlocksMax)
  }
  const tag = call.method !== 'trace_filter' && needOf(call).blocks[0]?.value
  if ((tag === 'safe' || tag === 'finalized') && head[tag].number === 0)
    throw failed(call.traceFormat === 'geth' ? 'notFound' : 'server', `${tag} block not found`)
}

/**
 * Checks a query for logs or traces against the endpoint's limits.
 *
 * @throws RpcFailure if its range is too long
 */
export function checkRange(call: Call, head: HeadContext, settings: GatewayEnforced): void {
  const { from, to } = queriedRange(call, head)
  if (hasEffect(call.method, 'eth_getLogs')) {
    if (exceeds(to - from + 1, settings.filterBlocksMax)) throw tooManyBlocks(settings.filterBlocksMax, from)
    if (exceeds(to - from, settings.logRangeLimit)) throw overRangeLimit(settings.logRangeLimit)
  } else if (hasEffect(call.method, 'trace_filter') && exceeds(to - from, settings.traceFilterBlocksMax))
    throw traceRangeTooLarge(settings.traceFilterBlocksMax)
}

function checkFilter(filter: LogFilter, head: HeadContext, logQueryLimit: number): void {
  checkAlternatives(filter, logQueryLimit)
  if (filter.where.kind === 'block') return
  const { from = LATEST, to = LATEST } = filter.where
  if ([from, to].some((end) => end.kind === 'tag' && end.tag === 'pending')) return
  const [first = 0, last = 0] = [from, to].map((end) => {
    if (end.kind === 'number') return end.number
    // `latest` counts as higher than any number, even the head's.
    if (end.tag !== 'safe' && end.tag !== 'finalized') return end.tag === 'earliest' ? 0 : Infinity
    if (head[end.tag].number === 0) throw failed('server', `${end.tag} header not found`)
    return head[end.tag].number
  })
  if (first > last || (last === Infinity && first !== last && first > head.head.number))
    throw failed('invalidParams', 'invalid block range params')
}

/** Returns the response of a replica at `head` to a call that selects a later block. */
export function unknownBlockResponse(
  { method, params, traceFormat }: Call,
  { number, named, value }: SelectedBlock,
  { head }: HeadContext,
): ForwardResponse {
  const isByNumber = named === undefined
  const error = (text: string, code: number = CODE.server) =>
    toForwardResponse({ error: { code, message: text } })
  if (traceFormat === 'geth')
    return toForwardResponse(
      named?.by === 'transaction'
        ? { result: null }
        : { error: gethUnknownBlock(blockSelector(value, 0)).error },
    )
  if (method === 'eth_getLogs')
    return isByNumber
      ? error('block range extends beyond current head block', CODE.invalidParams)
      : error('unknown block')
  if (method === 'eth_feeHistory') {
    const [count, newest] = feeHistoryParams(params)
    const requested = (newest.kind === 'number' && newest.exact) || number
    return count === 0
      ? toForwardResponse({ result: EMPTY_FEE_HISTORY })
      : error(`request beyond head block: requested ${requested}, head ${head.number}`)
  }
  if (method === 'debug_getRawReceipts') return toForwardResponse({ result: isByNumber ? null : [] })
  if (hasTrait(method, 'raw'))
    return named && hasTrait(method, 'everyBlock')
      ? error(
          `${method.endsWith('Block') ? 'block' : 'header'} #[${fromHex(named.hash).join(' ')}] not found`,
        )
      : toForwardResponse({ result: '0x' })
  if (signatureOf(methodOf(method) as Method).result.mayBeNull) return toForwardResponse({ result: null })
  return error(notFoundMessage(method, named, value))
}

function notFoundMessage(method: string, named: NamedHash | undefined, value: unknown): string {
  if (partReadBy(method) === 'state' || method === 'eth_createAccessList')
    return named ? 'header for hash not found' : 'header not found'
  if (named?.by === 'transaction') return 'transaction not found'
  return `block ${named?.hash ?? `#${BigInt(value as string)}`} not found`
}
