/**
 * Validates the block parameters of the methods that replicas serve, and builds geth's response to each
 * method for an unknown block. Replicas normally do both, so a gateway needs most of this only while it has
 * no replica (stand-in.ts).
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
import { inDialect } from '#ethereum/chain/dialect.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'

/**
 * Returns the number and the hash of the parent of a block in RLP. geth looks the parent up by both, in that
 * order.
 */
export function parentSelectors(rlp: string): readonly string[] {
  const { number, parentHash } = tracedBlock(fromHex(rlp.toLowerCase() as Hex)).header
  return [quantityText(number - 1), parentHash]
}

/**
 * Checks the block tags of a valid call at a head. The node cannot do this, because the gateway replaces the
 * tags with numbers or hashes before it forwards the call.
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
 * Checks a query for logs or traces against the configured limits on block ranges.
 *
 * @throws RpcFailure if its range is too long
 */
export function checkRange(call: Call, head: HeadContext, settings: GatewayEnforced): void {
  const { from, to } = queriedRange(call, head)

  if (hasEffect(call.method, 'eth_getLogs')) {
    if (exceeds(to - from + 1, settings.filterBlocksMax)) throw tooManyBlocks(settings.filterBlocksMax, from)
    if (exceeds(to - from, settings.logRangeLimit)) throw overRangeLimit(settings.logRangeLimit)
  } else if (hasEffect(call.method, 'trace_filter') && exceeds(to - from, settings.traceFilterBlocksMax)) {
    throw traceRangeTooLarge(settings.traceFilterBlocksMax)
  }
}

/** Checks the size and the block range of a log filter as geth does. @throws RpcFailure */
function checkFilter(filter: LogFilter, head: HeadContext, logQueryLimit: number): void {
  checkAlternatives(filter, logQueryLimit)
  if (filter.where.kind === 'block') return

  const { from = LATEST, to = LATEST } = filter.where
  if ([from, to].some((end) => end.kind === 'tag' && end.tag === 'pending')) return

  const numberOf = (end: typeof from): number => {
    if (end.kind === 'number') return end.number
    if (end.tag === 'earliest') return 0
    // Treat `latest` as higher than any number, even the head's.
    if (end.tag !== 'safe' && end.tag !== 'finalized') return Infinity
    if (head[end.tag].number === 0) throw failed('server', `${end.tag} header not found`)
    return head[end.tag].number
  }
  const first = numberOf(from)
  const last = numberOf(to)

  // As `latest` counts as infinite, a range from a future block to `latest` needs a check of its own.
  const isFromFutureToLatest = last === Infinity && first !== Infinity && first > head.head.number
  if (first > last || isFromFutureToLatest) throw failed('invalidParams', 'invalid block range params')
}

/**
 * Returns the response that a replica at `head` would give to a call that selects an unknown or later block.
 */
export function unknownBlockResponse(
  { method, params, traceFormat, dialect }: Call,
  block: SelectedBlock,
  { head }: HeadContext,
): ForwardResponse {
  const { number, named, value } = block
  const isByNumber = named === undefined
  const error = (text: string, code: number = CODE.server) =>
    toForwardResponse({ error: { code, message: text } })

  // `traceFormat` is the variant of the trace_* API. geth's variant has its own responses, and so has a dialect of reth's.
  const isNullReplay = method.startsWith('trace_replay') && inDialect(dialect, 'unknownReplayIsNull')
  if (traceFormat === 'geth' || isNullReplay) return unknownTraceResponse(traceFormat, block)

  if (method === 'eth_getLogs') {
    if (isByNumber) return error('block range extends beyond current head block', CODE.invalidParams)
    return error('unknown block')
  }

  if (method === 'eth_feeHistory') {
    const [count, newest] = feeHistoryParams(params)
    if (count === 0) return toForwardResponse({ result: EMPTY_FEE_HISTORY })

    // Quote the requested number. `exact` has it if it is too large for a JavaScript number.
    const requested = (newest.kind === 'number' && newest.exact) || number
    return error(`request beyond head block: requested ${requested}, head ${head.number}`)
  }

  if (method === 'debug_getRawReceipts') return toForwardResponse({ result: isByNumber ? null : [] })

  // The remaining methods that return raw bytes respond with none. Those that have a result for every
  // existing block (`everyBlock`) fail for an unknown hash instead.
  if (hasTrait(method, 'raw')) {
    if (isByNumber || !hasTrait(method, 'everyBlock')) return toForwardResponse({ result: '0x' })
    // Print the hash as geth does here: as a list of decimal bytes.
    const what = method.endsWith('Block') ? 'block' : 'header'
    return error(`${what} #[${fromHex(named.hash).join(' ')}] not found`)
  }

  if (signatureOf(methodOf(method) as Method).result.mayBeNull) return toForwardResponse({ result: null })
  return error(notFoundMessage(method, named, value))
}

/** Returns null for an unknown transaction, and the format's error for an unknown block. */
function unknownTraceResponse(format: Call['traceFormat'], { named, value }: SelectedBlock): ForwardResponse {
  if (named?.by === 'transaction') return toForwardResponse({ result: null })
  if (format === 'geth') return toForwardResponse({ error: gethUnknownBlock(blockSelector(value, 0)).error })

  const message = named ? 'header for hash not found' : 'header not found'
  return toForwardResponse({ error: { code: CODE.server, message } })
}

function notFoundMessage(method: string, named: NamedHash | undefined, value: unknown): string {
  if (partReadBy(method) === 'state' || method === 'eth_createAccessList')
    return named ? 'header for hash not found' : 'header not found'
  if (named?.by === 'transaction') return 'transaction not found'
  return `block ${named?.hash ?? `#${BigInt(value as string)}`} not found`
}
