/**
 * The block parameters of the methods that replicas serve, read from their signatures, and geth's response to each
 * method for a block that it does not know. A gateway needs them only while it has no replica (stand-in.ts).
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { logFilter, rawFilter } from '#rpc/decode/filter.ts'
import { blockSelector, hash32, numberSelector, readParams, required } from '#rpc/decode/params.ts'
import type { Call } from '#rpc/envelope.ts'
import { CODE, failed } from '#rpc/errors.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { type Method, methodOf } from '#rpc/method-table.ts'
import type { Pinning } from '#rpc/pass-through/pin.ts'
import type { BlockParam } from '#rpc/pass-through/table.ts'
import { type Signature, signatureOf } from '#rpc/signature.ts'
import { type ForwardResponse, toForwardResponse } from './master-request.ts'

const BY_TRANSACTION = /Transaction$|^trace_(transaction|get)$/

/** Lists the parameters of a method that select a block. */
export function blockParamsOf(method: string): readonly BlockParam[] {
  if (method === 'debug_traceBadBlock') return [] // its block is on no chain
  return signatureFor(method).params.flatMap(({ type, mayBeNull }, index): BlockParam[] => {
    const end = (field: string, defaultsToLatest: boolean) => ({
      index,
      field,
      by: 'block' as const,
      defaultsToLatest,
    })
    if (type === 'filter') return [end('fromBlock', true), end('toBlock', true)]
    if (type === 'traceFilter') return [end('fromBlock', false), end('toBlock', true)]
    if (type !== 'block' && type !== 'number' && type !== 'hash') return []
    const by = type === 'hash' && BY_TRANSACTION.test(method) ? 'transaction' : 'block'
    return [{ index, by, defaultsToLatest: mayBeNull }]
  })
}

/**
 * Decodes the parameters that select a block, since another client may accept what geth rejects, and read it as a
 * later block.
 *
 * @returns true if the call reads `pending`
 * @throws RpcFailure if one is missing or invalid, or is a tag that has no served block yet
 */
export function checkSelectors(method: string, params: readonly unknown[], head: HeadContext): boolean {
  const selectors = signatureFor(method).params.flatMap(({ type, mayBeNull }, index) => {
    const value = params[index]
    if (value == null && mayBeNull) return []
    if (!['block', 'number', 'hash', 'filter'].includes(type)) return []
    if (index >= params.length)
      readParams(params, ...Array.from({ length: index + 1 }, () => required(() => 0)))
    if (type === 'block') return blockSelector(value, index)
    if (type === 'number') return numberSelector(value, index)
    if (type === 'hash') return { kind: 'hash', hash: hash32(value, index) } as const
    const { where } = logFilter(value, index)
    const tags =
      where.kind === 'block' ? [] : [where.from, where.to].map((end) => end?.kind === 'tag' && end.tag)
    if (tags.includes('pending')) throw failed('invalidParams', 'pending logs are not supported')
    for (const tag of ['safe', 'finalized'] as const)
      if (tags.includes(tag) && head[tag].number === 0) throw failed('server', `${tag} header not found`)
    return []
  })
  const [selector] = selectors
  const tag = selector?.kind === 'tag' ? selector.tag : undefined
  if ((tag === 'safe' || tag === 'finalized') && head[tag].number === 0)
    throw failed('server', `${tag} block not found`)
  return tag === 'pending'
}

/** Returns the response of a replica at `head` to a call that selects a later block. */
export function unknownBlockResponse(
  { method, params }: Call,
  { number, isByNumber, message }: Pinning & { readonly kind: 'beyondHead' },
  { head }: HeadContext,
): ForwardResponse {
  const error = (text: string, code: number = CODE.server) =>
    toForwardResponse({ error: { code, message: text } })
  if (method === 'eth_getLogs') {
    if (!isByNumber) return error('unknown block')
    const { fromBlock = 'latest', toBlock = 'latest' } = rawFilter((params as [object])[0])
    const isReversed = toBlock === 'latest' || fromBlock === 'latest' || Number(fromBlock) > Number(toBlock)
    const text = isReversed ? 'invalid block range params' : 'block range extends beyond current head block'
    return error(text, CODE.invalidParams)
  }
  if (method === 'eth_feeHistory')
    return error(`request beyond head block: requested ${number}, head ${head.number}`)
  if (
    method.startsWith('eth_getRawTransaction') ||
    (isByNumber && /^debug_getRaw(Header|Block)$/.test(method))
  )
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
