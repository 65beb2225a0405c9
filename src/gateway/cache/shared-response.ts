/**
 * Cache keys and cache entries: decides which calls are identical, and extracts the part of a response that
 * they can share, which is everything but the id.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { type ByteParts, fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import type { RouteResult } from '#gateway/routing/router.ts'
import type { ForwardItem, ResponseItem } from '#ethereum/rpc/server/response.ts'
import { readBody } from '#ethereum/rpc/server/envelope.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { ReplicaStatus } from '#cluster/link/codec/link.ts'
import { errorCodeIn, hasNullResult } from '#ethereum/rpc/server/response-error.ts'

export interface KeyedCall {
  readonly method: string
  /** Method and parameters. */
  readonly key: string
  /** The response object up to the end of its id. */
  readonly start: string
}

export interface SharedResponse {
  /** The response object after its id. */
  readonly rest: string | ByteParts
  /**
   * Set if the replica has not served the call, but asked for it to be forwarded, because it has no trusted
   * rules for these blocks. `rest` is then the response to use if no node serves the call.
   */
  readonly blocks?: ForwardItem['blocks'] | undefined
  /** True if the response depends on the head alone, so that later callers may receive it too. */
  readonly isCacheable: boolean
  readonly head: HeadContext
  /** The block up to which the replica reported every block as proven. */
  readonly verifiedNumber: number | undefined
  readonly from: Link
  /** The replica's status when it responded. */
  readonly statusThen: ReplicaStatus | undefined
}

/** The start of a response object with a short id. */
const SHORT_START = '{"jsonrpc":"2.0","id":1'
/**
 * The most characters before `rest` that a cache entry may keep in memory, because `rest` is a slice of the
 * whole response. It is enough for a UUID as the id.
 */
const KEPT_START_MAX = 64
/** The errors that a retry may avoid. */
const TRANSIENT: readonly unknown[] = [CODE.limit, CODE.timeout, CODE.internal]

/**
 * Computes the cache key of a request body, or returns undefined unless it is a single read of chain data.
 * Methods that are never forwarded describe the replica itself, so they are excluded. So is a read of the
 * pending block, which changes while the head stays the same.
 */
export function keyedCall(body: Uint8Array): KeyedCall | undefined {
  const read = readBody(body)
  const item = read.kind === 'calls' && !read.batch ? read.items[0] : undefined
  if (item?.kind !== 'call' || item.call.notification) return undefined

  const { method, params, idText } = item.call
  const known = methodOf(method)
  if (known?.where !== 'replica' || !known.forwarded || !isExact(params)) return undefined
  if (needOf(item.call).isPending) return undefined

  return {
    method,
    key: textKey(`${method} ${JSON.stringify(params)}`),
    start: `{"jsonrpc":"2.0","id":${idText}`,
  }
}

/**
 * Checks that a value survives JSON.stringify, which writes 1e400 as null and -0 as 0. Otherwise different
 * calls would get the same key.
 */
function isExact(value: unknown): boolean {
  if (typeof value === 'number') return Number.isFinite(value) && !Object.is(value, -0)
  return typeof value !== 'object' || value === null || Object.values(value).every(isExact)
}

/**
 * Copies a replica's response for sharing, because the link will reuse its buffer. Returns undefined for a
 * streamed response, and for an error that a retry may avoid.
 */
export function toSharedResponse(
  { method, start }: KeyedCall,
  routed: RouteResult,
): SharedResponse | undefined {
  if (routed.kind !== 'response' || routed.response.block === undefined) return undefined
  const { response, head, from } = routed

  const [item] = response.items
  const blocks = item?.kind === 'forward' ? item.blocks : undefined
  const text = item && sharedText(item)
  if (text === undefined) return undefined

  const rest = restOf(text, start)
  // Put a short id in front, because `errorCodeIn` reads only the start of a response in parts.
  const short = typeof rest === 'string' ? SHORT_START + rest : [SHORT_START, ...rest]
  const code = errorCodeIn(short)
  if (TRANSIENT.includes(code)) return undefined

  // Of the errors, cache only a revert. Do not cache null, because the call may be for the next block. Once a
  // master announces that block, such a call must wait for it, although the served head is still the same.
  // Null for a receipt is cached.
  const mayAppear = hasNullResult(short) && method !== 'eth_getTransactionReceipt'
  const isCacheable = code === undefined ? !mayAppear : code === CODE.reverted

  return {
    rest,
    blocks,
    isCacheable: isCacheable || blocks !== undefined,
    head,
    from,
    verifiedNumber: response.verifiedNumber,
    statusThen: statusOf(from),
  }
}

/** Returns what follows `start`. A slice keeps its whole source in memory, so the text after a long id is copied. */
function restOf(text: string | ByteParts, start: string): string | ByteParts {
  const isShort = start.length <= KEPT_START_MAX
  if (typeof text === 'string')
    return isShort ? text.slice(start.length) : fromUtf8(utf8(text.slice(start.length)))

  // Share the arrays that the replica in this thread has cached, so that they are neither copied nor compressed again.
  const [first, ...others] = text
  if (typeof first === 'string' && first.startsWith(start) && others.every(isImmutable))
    return [restOf(first, start) as string, ...others]

  const rest = joinParts(text).subarray(utf8(start).length)
  return [isShort ? rest : rest.slice()]
}

function isImmutable(part: ByteParts[number]): boolean {
  return typeof part === 'string' || cacheMarkOf(part) !== undefined
}

/** Returns the response object of an item, or undefined if the item must not be shared. */
function sharedText(item: ResponseItem): string | ByteParts | undefined {
  // Do not share a portable call. The replica has a sample of these calls compared with the node's results,
  // and stops serving those that differ. It samples in proportion to use, so it must see each one.
  if (item.isPortable) return undefined

  // If the replica asks for the call to be forwarded because it has no trusted rules, share `otherwise`, the
  // response to use if no node serves the call.
  if (item.kind === 'forward') return item.reason === 'no_rules' ? item.otherwise : undefined
  if (item.kind === 'responded') return item.json
  return item.kind === 'encoded' ? item.parts : undefined
}

/** Builds the result of one call from a shared response, with that call's id. */
export function responseFor({ start }: KeyedCall, shared: SharedResponse, head: HeadContext): RouteResult {
  const { from, verifiedNumber } = shared
  const items = [itemOf(start, shared)]
  const block = head.head
  const response =
    verifiedNumber === undefined
      ? { batch: false, items, block }
      : { batch: false, items, block, verifiedNumber }
  return { kind: 'response', response, head, from, isCached: true }
}

function itemOf(start: string, { rest, blocks }: SharedResponse): ResponseItem {
  if (typeof rest !== 'string') return { kind: 'encoded', parts: [start, ...rest] }
  if (blocks === undefined) return { kind: 'responded', json: start + rest }
  return { kind: 'forward', reason: 'no_rules', blocks, otherwise: start + rest }
}

/**
 * Returns true if a cached response is still what its replica would give. It is not if the replica has since
 * reported other settings or another verified block (up to which every block is proven), or if the comparison
 * of its state with the state root has had another outcome.
 */
export function isCurrent({ from, statusThen }: SharedResponse): boolean {
  const status = statusOf(from)
  const isSame =
    status?.verifiedNumber === statusThen?.verifiedNumber && status?.settings === statusThen?.settings
  return isSame && trustIn(status) === trustIn(statusThen)
}

/** Returns what a replica's check of its state against the state root has found so far. */
function trustIn(status: ReplicaStatus | undefined): 'wrong' | 'verified' | 'unknown' {
  if (status?.conditions?.includes('trie/mismatch')) return 'wrong'
  const isVerified = status?.syncProgress?.some(({ what, permille }) => what === 'trie' && permille === 1_000)
  return isVerified ? 'verified' : 'unknown'
}

function statusOf(link: Link): ReplicaStatus | undefined {
  const status = link.lastStatus()?.status
  return status?.kind === 'status' ? status : undefined
}
