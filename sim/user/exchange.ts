/** Request and response pairs of simulated users, which the checkers inspect, and their JSON-RPC encoding. */
import { toHex } from '#base/lib/bytes.ts'
import { CALLEE, contractAddress } from '#sim/client/genesis.ts'
import { slotOf } from '#sim/client/model.ts'

/** Selects the block for a state query: the served head, a block number or a block hash. */
export type BlockSelector = 'latest' | number | { readonly hash: string }

export type Query =
  | { readonly kind: 'blockNumber' }
  | { readonly kind: 'latest' }
  | { readonly kind: 'blockTag'; readonly tag: 'safe' | 'finalized' }
  | { readonly kind: 'balance'; readonly address: string; readonly selector: BlockSelector }
  | { readonly kind: 'nonce'; readonly address: string; readonly selector: BlockSelector }
  | { readonly kind: 'slot'; readonly slot: number; readonly selector: BlockSelector }
  | { readonly kind: 'code'; readonly address: string; readonly selector: BlockSelector }
  | {
      readonly kind: 'proof'
      readonly address: string
      readonly slot: number | undefined
      readonly selector: BlockSelector
    }
  | { readonly kind: 'call'; readonly selector: BlockSelector }
  | { readonly kind: 'byHash'; readonly hash: string }
  | { readonly kind: 'byNumber'; readonly number: number }
  | { readonly kind: 'receipt' | 'transaction'; readonly transaction: string }
  | { readonly kind: 'logs'; readonly hash: string }
  | { readonly kind: 'pending' }
  | { readonly kind: 'send'; readonly raw: string; readonly transaction: string }

export type ResponseItem =
  { readonly result: unknown } | { readonly error: { readonly code: number; readonly message: string } }

export interface Exchange {
  readonly user: string
  readonly sentMs: number
  readonly receivedMs: number
  readonly minBlock: number
  /** True if the request was part of a concurrent burst, some of which the rate limits may reject. */
  readonly isInBurst: boolean
  readonly queries: readonly Query[]
  /** The response's `X-Drover-Explain` header, if the user asked for it. */
  readonly route?: string | undefined
  /** True if the response has the `X-Drover-Forwarded` header. */
  readonly isForwarded?: boolean
  readonly outcome:
    | {
        readonly kind: 'responded'
        readonly status: number
        /** The block named in the response headers. */
        readonly head: { readonly number: number; readonly hash: string } | undefined
        readonly items: readonly ResponseItem[]
      }
    /** There was no response, or it was not a valid batch response. */
    | { readonly kind: 'failed'; readonly reason: string }
}

/** Error codes that client libraries retry. */
export const RETRYABLE_CODES: readonly number[] = [-32005, -32002]

export function encodeBatch(queries: readonly Query[]): string {
  const calls = queries.map((query, id) => {
    const [method, params] = callOf(query)
    return { jsonrpc: '2.0', id, method, params }
  })
  return JSON.stringify(calls)
}

function callOf(query: Query): [method: string, params: readonly unknown[]] {
  switch (query.kind) {
    case 'blockNumber':
      return ['eth_blockNumber', []]
    case 'latest':
      return ['eth_getBlockByNumber', ['latest', false]]
    case 'blockTag':
      return ['eth_getBlockByNumber', [query.tag, false]]
    case 'balance':
      return ['eth_getBalance', [query.address, selectorParam(query.selector)]]
    case 'nonce':
      return ['eth_getTransactionCount', [query.address, selectorParam(query.selector)]]
    case 'code':
      return ['eth_getCode', [query.address, selectorParam(query.selector)]]
    case 'call':
      return ['eth_call', [{ to: CALLEE }, selectorParam(query.selector)]]
    case 'slot':
      return [
        'eth_getStorageAt',
        [toHex(contractAddress), toHex(slotOf(query.slot)), selectorParam(query.selector)],
      ]
    case 'proof': {
      const slots = query.slot === undefined ? [] : [toHex(slotOf(query.slot))]
      return ['eth_getProof', [query.address, slots, selectorParam(query.selector)]]
    }
    case 'byHash':
      return ['eth_getBlockByHash', [query.hash, false]]
    case 'byNumber':
      return ['eth_getBlockByNumber', [`0x${query.number.toString(16)}`, false]]
    case 'receipt':
      return ['eth_getTransactionReceipt', [query.transaction]]
    case 'transaction':
      return ['eth_getTransactionByHash', [query.transaction]]
    case 'logs':
      return ['eth_getLogs', [{ blockHash: query.hash }]]
    case 'pending':
      return ['eth_getBlockByNumber', ['pending', false]]
    case 'send':
      return ['eth_sendRawTransaction', [query.raw]]
  }
}

function selectorParam(selector: BlockSelector): unknown {
  if (selector === 'latest') return selector
  return typeof selector === 'number' ? `0x${selector.toString(16)}` : { blockHash: selector.hash }
}

/**
 * Parses a batch response into one item per query, in request order. Returns undefined if the body is
 * invalid.
 */
export function parseBatchResponse(body: string, count: number): readonly ResponseItem[] | undefined {
  let value: unknown
  try {
    value = JSON.parse(body)
  } catch {
    return undefined // not JSON
  }
  if (!Array.isArray(value)) return undefined
  const items = value as ({ id: number } & ResponseItem)[]
  return items.length === count && items.every(({ id }, i) => id === i) ? items : undefined
}
