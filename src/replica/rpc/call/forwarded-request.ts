/**
 * Rewrites a call for forwarding to a master's execution client, so that the result is correct at the served
 * head whichever client handles it.
 *
 * The client has its own head, so each tag is replaced with the block that it resolves to here, by hash if
 * the method accepts one. A method that takes only numbers gets the field `at`, the served head, which the
 * master checks against the client's chain before and after the call. A call that names a served block
 * through a bare hash gets that block as `at`. The field `held` means that this
 * replica has the block: a client without it is behind, so its "not found" is not authoritative.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { fromHex } from '#lib/bytes.ts'
import type { Call } from '#rpc/envelope.ts'
import { rawFilter } from '#rpc/decode/filter.ts'
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import { blockSelector, hash32, LATEST, type Tag } from '#rpc/decode/params.ts'
import { toClientParams } from '#rpc/dialect/client-params.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { historyReadOf } from '#rpc/history-reads.ts'
import { type Method, methodOf } from '#rpc/method-table.ts'
import { pinParams } from '#rpc/pass-through/pin.ts'
import { STATE_CONTEXT } from '#rpc/pass-through/table.ts'
import { isUnsetFinalityTag, type RpcContext } from '#replica/rpc/view/rpc-context.ts'

export const BY_TRANSACTION = /^(debug_traceTransaction|trace_(transaction|get|replayTransaction))$/
export const BY_BLOCK_HASH = /^debug_(traceBlockByHash|intermediateRoots)$/
const LOOKUP = /^eth_getTransaction(ByHash|Receipt)$/

type View = Pick<RpcContext, 'head' | 'snapshot'>

/**
 * Serializes a call without pinning it. The caller's own text is not reused, as it could contain `at` or
 * `held`.
 */
export function plainRequest({ idText, method, params }: Call): string {
  return JSON.stringify({ jsonrpc: '2.0', id: JSON.parse(idText) as unknown, method, params })
}

/** Returns the tag that a call selects if no block has it yet. Pinning would turn it into block 0. */
export function unsetTagOf({ method, params }: Call, view: View): Tag | undefined {
  const block = methodOf(method)?.block
  if (block === undefined || block.by === 'range' || !Array.isArray(params)) return undefined
  const selector = params[block.index] == null ? LATEST : blockSelector(params[block.index], block.index)
  return selector.kind === 'tag' && isUnsetFinalityTag(view, selector) ? selector.tag : undefined
}

/** Serializes a call in a form that all clients read alike, with its block parameter pinned to the served chain. */
export function forwardedRequest(original: Call, view: View): string {
  const call = { ...original, params: toClientParams(original.method, original.params) }
  const { idText, method, params } = call
  if (method === 'eth_callMany') return pinnedCallMany(call, view)
  const block = methodOf(method)?.block
  const own = Array.isArray(params) ? blockNamedBy(method, params[0], view) : undefined
  if (own !== undefined) return JSON.stringify({ ...JSON.parse(plainRequest(call)), at: own })
  if (block === undefined || (params !== undefined && !Array.isArray(params))) return plainRequest(call)
  const given = (params ?? []) as unknown[]
  const value = given[block.index]
  const pinnedBlock =
    method === 'trace_filter' ? pinnedTraceFilter(value, view.head) : pinned(value, block, view)
  const called = { jsonrpc: '2.0', id: JSON.parse(idText) as unknown, method }
  if (pinnedBlock === undefined)
    return isHeld(given[block.index], block, view)
      ? JSON.stringify({ ...called, params: given, held: true })
      : plainRequest(call)
  const pinnedParams = Array.from({ length: Math.max(given.length, block.index + 1) }, (_, i) =>
    i === block.index ? pinnedBlock : given[i],
  )
  const { head } = view.head
  const isByHash = block.by === 'hash' && typeof pinnedBlock === 'object'
  const pin = isByHash ? { held: true } : { at: { number: quantityText(head.number), hash: head.hash } }
  return JSON.stringify({ ...called, params: pinnedParams, ...pin })
}

/** Pins the block in the state context. */
function pinnedCallMany(call: Call, { head, snapshot }: View): string {
  const method = { clients: '', blocks: [STATE_CONTEXT] }
  const pinning = pinParams(method, call.params, { head, numberOf: (hash) => snapshot.numberOf(hash) })
  if (pinning.kind !== 'forward' || !pinning.isPinned) return plainRequest(call)
  const at = { number: quantityText(head.head.number), hash: head.head.hash }
  return JSON.stringify({ ...JSON.parse(plainRequest({ ...call, params: pinning.params })), at })
}

/**
 * Adds the field `blockNumber` to a request that names a served block by its hash, or by that of a transaction. The
 * master would otherwise have to ask its client whether the block is finalized.
 */
export function withBlockNumber(request: string, { snapshot, head }: View): string {
  const { method, params, tracerParams } = JSON.parse(request) as Call & { readonly tracerParams?: unknown }
  const named = historyReadOf({ method, params: tracerParams ?? params })?.named
  if (named === undefined || (named.by === 'transaction' && snapshot.holds === 'state')) return request
  const number =
    named.by === 'block'
      ? snapshot.numberOf(named.hash as BlockHash)
      : snapshot.transaction(fromHex(named.hash))?.number
  return number === undefined || number > head.head.number
    ? request
    : `${request.slice(0, -1)},"blockNumber":${number}}`
}

/**
 * Returns the unfinalized block that a call names through a bare hash of a block or transaction. After a reorg
 * the execution client may lack that block, or have the transaction in another one.
 */
function blockNamedBy(method: string, first: unknown, { snapshot, head }: View) {
  const isFilter = method === 'eth_getLogs' && isPlainObject(first)
  const given = isFilter ? rawFilter(first)['blockHash'] : first
  if (typeof given !== 'string' || !/^0x[\da-f]{64}$/i.test(given)) return undefined
  const number =
    isFilter || BY_BLOCK_HASH.test(method)
      ? snapshot.numberOf(given.toLowerCase() as BlockHash)
      : (BY_TRANSACTION.test(method) || LOOKUP.test(method)) && snapshot.holds !== 'state'
        ? snapshot.transaction(hash32(given, 0))?.number
        : undefined
  if (number === undefined || number <= head.finalized.number || number > head.head.number) return undefined
  return { number: quantityText(number), hash: snapshot.hashAt(number) }
}

/** True if the caller selected a canonical block by hash. */
function isHeld(value: unknown, { index, by }: NonNullable<Method['block']>, { snapshot }: View): boolean {
  if (by !== 'hash' || value === undefined || value === null) return false
  const selector = blockSelector(value, index)
  return selector.kind === 'hash' && snapshot.numberOf(selector.hash) !== undefined
}

/** Returns the pinned block parameter, or undefined if the caller's value is forwarded unchanged. */
function pinned(value: unknown, { index, by }: NonNullable<Method['block']>, view: View): unknown {
  if (by === 'range') return pinnedRange(value, view.head)
  const selector = value === undefined || value === null ? LATEST : blockSelector(value, index)
  if (selector.kind === 'hash') return undefined
  const number = selector.kind === 'number' ? selector.number : resolveTag(view.head, selector.tag)?.number
  if (number === undefined) return undefined
  const hash = by === 'hash' ? view.snapshot.hashAt(number) : undefined
  return hash === undefined ? quantityText(number) : { blockHash: hash }
}

/** Replaces the moving tags in a filter's range with block numbers. */
function pinnedRange(filter: unknown, head: HeadContext): unknown {
  if (typeof filter !== 'object' || filter === null) return undefined
  const { blockHash, fromBlock, toBlock, ...criteria } = rawFilter(filter)
  if (blockHash !== undefined && blockHash !== null) return undefined
  const end = (value: unknown): unknown => {
    const block = resolveTag(head, (value ?? 'latest') as Tag)
    return block === undefined ? value : quantityText(block.number)
  }
  return { ...criteria, fromBlock: end(fromBlock), toBlock: end(toBlock) }
}

/** Unlike a log filter, a trace filter starts at block 0 by default, and `rawFilter` knows none of its criteria. */
function pinnedTraceFilter(filter: unknown, head: HeadContext): unknown {
  if (!isPlainObject(filter)) return undefined
  const { fromBlock, toBlock } = filter as Readonly<Record<string, unknown>>
  const start = fromBlock == null || fromBlock === 'earliest' ? '0x0' : fromBlock
  return { ...filter, ...(pinnedRange({ fromBlock: start, toBlock }, head) as object) }
}

/**
 * Resolves a tag. Returns undefined for `earliest` and `pending`, which the execution client resolves itself.
 */
function resolveTag({ head, safe, finalized }: HeadContext, tag: Tag): BlockRef | undefined {
  return { latest: head, safe, finalized, earliest: undefined, pending: undefined }[tag]
}
