/**
 * The checks of the block parameters of the methods that replicas serve, and geth's response to each
 * method for a block that it does not know. A gateway needs them only while it has no replica (stand-in.ts).
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { fromHex, type Hex } from '#lib/bytes.ts'
import { callManyParams } from '#rpc/decode/bundles.ts'
import { EMPTY_FEE_HISTORY, feeHistoryParams } from '#rpc/decode/fee-history.ts'
import { checkAlternatives, type LogFilter, logFilter } from '#rpc/decode/filter.ts'
import { type BlockSelector, blockSelector, LATEST, type Tag } from '#rpc/decode/params.ts'
import { tracedBlock } from '#rpc/decode/traced-block.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { CODE, failed } from '#rpc/errors.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { type Method, methodOf } from '#rpc/method-table.ts'
import type { Pinning } from '#rpc/pass-through/pin.ts'
import { type Signature, signatureOf } from '#rpc/signature.ts'
import { type ForwardResponse, toForwardResponse } from './master-request.ts'

/** Returns the selectors of the parent of a block in RLP. geth looks it up by number, and then by hash. */
export function parentSelectors(rlp: string): readonly string[] {
  const { number, parentHash } = tracedBlock(fromHex(rlp.toLowerCase() as Hex)).header
  return [quantityText(number - 1), parentHash]
}

/**
 * Makes the checks of a valid call that depend on its tags, which pinning replaces.
 *
 * @returns true if the call reads `pending`
 * @throws RpcFailure if a tag has no served block yet, or a range is invalid
 */
export function checkTags(
  { method, params }: { readonly method: string; readonly params: readonly unknown[] },
  head: HeadContext,
  logQueryLimit: number,
): boolean {
  if (method === 'eth_getLogs') return checkFilter(logFilter(params[0], 0), head, logQueryLimit)
  const tag = tagOf(selectorOf(method, params))
  if ((tag === 'safe' || tag === 'finalized') && head[tag].number === 0)
    throw failed('server', `${tag} block not found`)
  return tag === 'pending'
}

function checkFilter(filter: LogFilter, head: HeadContext, logQueryLimit: number): boolean {
  checkAlternatives(filter, logQueryLimit)
  if (filter.where.kind === 'block') return false
  const { from = LATEST, to = LATEST } = filter.where
  if ([from, to].some((end) => tagOf(end) === 'pending')) return true
  const [first = 0, last = 0] = [from, to].map((end) => {
    if (end.kind === 'number') return end.number
    // `latest` counts as higher than any number, even the head's.
    if (end.tag !== 'safe' && end.tag !== 'finalized') return end.tag === 'earliest' ? 0 : Infinity
    if (head[end.tag].number === 0) throw failed('server', `${end.tag} header not found`)
    return head[end.tag].number
  })
  if (first > last || (last === Infinity && first !== last && first > head.head.number))
    throw failed('invalidParams', 'invalid block range params')
  return false
}

function selectorOf(method: string, params: readonly unknown[]): BlockSelector | undefined {
  if (method === 'eth_callMany') return callManyParams(params).where
  const index = signatureFor(method).params.findIndex(({ type }) => type === 'block' || type === 'number')
  return params[index] == null ? undefined : blockSelector(params[index], index)
}

function tagOf(selector: BlockSelector | undefined): Tag | undefined {
  return selector?.kind === 'tag' ? selector.tag : undefined
}

/** Returns the response of a replica at `head` to a call that selects a later block. */
export function unknownBlockResponse(
  { method, params }: Call,
  { number, isByNumber, message }: Pinning & { readonly kind: 'beyondHead' },
  { head }: HeadContext,
): ForwardResponse {
  const error = (text: string, code: number = CODE.server) =>
    toForwardResponse({ error: { code, message: text } })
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
  if (!isByNumber && /^debug_getRaw(Header|Block)$/.test(method)) {
    const { hash } = blockSelector((params as [unknown])[0], 0) as BlockSelector & { kind: 'hash' }
    return error(`${method.endsWith('Block') ? 'block' : 'header'} #[${fromHex(hash).join(' ')}] not found`)
  }
  if (/^(eth_getRawTransaction|debug_getRaw(Header|Block)$)/.test(method))
    return toForwardResponse({ result: '0x' })
  if (signatureFor(method).result.mayBeNull)
    return toForwardResponse({ result: method === 'debug_getRawReceipts' && !isByNumber ? [] : null })
  if (partReadBy(method) === 'state' || method === 'eth_createAccessList')
    return error(isByNumber ? 'header not found' : 'header for hash not found')
  return error(message)
}

function signatureFor(method: string): Signature {
  return signatureOf(methodOf(method) as Method)
}
