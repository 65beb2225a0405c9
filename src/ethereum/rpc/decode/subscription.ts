/** Decodes the parameters of `eth_subscribe` and `eth_unsubscribe` with geth's messages. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { toHex } from '#base/lib/bytes.ts'
import { CODE, failed, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { checkAlternatives, type LogFilter, logFilter } from './filter.ts'
import { cannotUnmarshal, goKind, invalidArgument } from './geth-hex.ts'
import { fieldNames, inside, listOf, objectOf, rootOf, structFields } from './go-struct.ts'
import {
  blockHash,
  boolean,
  LATEST,
  type NumberSelector,
  numberSelector,
  optional,
  type Param,
  readParams,
  required,
  string,
} from './params.ts'
import { checkStateFilter, type StateFilter, stateOptions } from './state-filter.ts'
import { traceConfig } from './trace-config.ts'

export type SubscriptionRequest =
  | { readonly kind: 'newHeads' }
  | ({ readonly kind: 'logs' } & NewLogsCriteria)
  | { readonly kind: 'newPendingTransactions'; readonly full: boolean }
  /** An empty list means all transactions. */
  | { readonly kind: 'transactionReceipts'; readonly transactions: readonly BlockHash[] }
  /** `wantsWaiting` asks for a notice whenever events are delayed, and for another when they have caught up. */
  | { readonly kind: 'stateChanges'; readonly filter: StateFilter; readonly wantsWaiting: boolean }
  | { readonly kind: 'syncing' }

/** A `traceChain` subscription to the blocks after `start`, up to and including `end`. */
export interface TraceChainRequest {
  readonly kind: 'traceChain'
  readonly start: NumberSelector
  readonly end: NumberSelector
  /** The tracer options as the caller sent them. */
  readonly config: unknown
}

/** Criteria for new logs. Hex is in lower case. */
export interface NewLogsCriteria {
  readonly addresses: readonly string[]
  readonly topics: readonly (readonly string[])[]
  readonly fromBlock: number | undefined
  readonly toBlock: number | undefined
}

/** The decoder of each subscription's parameters. */
const KINDS: Readonly<
  Record<SubscriptionRequest['kind'], (params: unknown, logQueryLimit: number) => SubscriptionRequest>
> = {
  newHeads: (params) => {
    readParams(params, NAME)
    return { kind: 'newHeads' }
  },
  logs: (params, logQueryLimit) => {
    const [, filter] = readParams(params, NAME, required(logFilter))
    return { kind: 'logs', ...newLogsCriteria(filter, logQueryLimit) }
  },
  newPendingTransactions: (params) => {
    const [, full] = readParams(params, NAME, optional(boolean, false))
    return { kind: 'newPendingTransactions', full }
  },
  transactionReceipts: (params) => {
    const [, transactions] = readParams(params, NAME, optional(transactionHashes, []))
    if (transactions.length > rpcLimits.receiptHashesMax.value)
      throw failed(
        'server',
        'exceed max number of transaction hashes allowed per transactionReceipts subscription',
      )
    return { kind: 'transactionReceipts', transactions }
  },
  stateChanges: (params, logQueryLimit) => {
    const [, { filter, from, to, wantsWaiting }] = readParams(
      params,
      NAME,
      optional(stateOptions, stateOptions({}, 1)),
    )
    if ((from ?? to) !== undefined)
      throw invalidArgument(
        1,
        'remove fromBlock and toBlock: to start in the past, pass the cursor of a drover_getStateChanges page',
      )
    checkStateFilter(filter, logQueryLimit)
    return { kind: 'stateChanges', filter, wantsWaiting }
  },
  syncing: (params) => {
    readParams(params, NAME)
    return { kind: 'syncing' }
  },
}
/** The first parameter, which is the subscription's name. */
const NAME = required(string)

/**
 * Decodes the parameters of a subscribe call.
 *
 * @param method `eth_subscribe` or `debug_subscribe`; other namespaces have no subscriptions
 * @throws RpcFailure
 */
export function decodeSubscribe(
  method: string,
  params: unknown,
  logQueryLimit: number,
): SubscriptionRequest | TraceChainRequest {
  if (!Array.isArray(params)) throw failed('invalidParams', 'non-array args')
  const name: unknown = params[0]
  if (typeof name !== 'string') throw failed('invalidParams', 'expected subscription name as first argument')

  const namespace = method.slice(0, method.indexOf('_'))
  if (namespace === 'debug' && name === 'traceChain') {
    const [, start, end] = readParams(
      params,
      NAME,
      required(numberSelector),
      required(numberSelector),
      optional(traceConfig, {}),
    )
    return { kind: 'traceChain', start, end, config: params[3] }
  }

  if (namespace !== 'eth' || !isOwnSubscription(name)) throw noSubscription(name, namespace)
  return KINDS[name as SubscriptionRequest['kind']](params, logQueryLimit)
}

/** Returns whether Drover itself serves this subscription of `eth_subscribe`. */
export function isOwnSubscription(name: string): boolean {
  return Object.hasOwn(KINDS, name)
}

function noSubscription(name: string, namespace: string): RpcFailure {
  const message = `no ${JSON.stringify(name)} subscription in ${namespace} namespace`
  return new RpcFailure({ code: CODE.methodNotFound, message })
}

/**
 * Decodes the parameters of an unsubscribe call and returns the subscription id.
 *
 * @throws RpcFailure
 */
export function decodeUnsubscribe(params: unknown): string {
  return readParams(params, subscriptionId)[0]
}

/** Decodes the id of a subscription or filter. */
export const subscriptionId: Param<string> = required((value, index) => {
  if (typeof value === 'string') return value
  throw cannotUnmarshal(goKind(value), { index, type: 'rpc.ID' })
})

/**
 * Converts a log filter to the criteria for new logs. The block range only restricts which new logs are
 * delivered: past logs are never sent, and a block hash is ignored.
 *
 * @throws RpcFailure if the filter has too many alternatives or an unsupported range
 */
export function newLogsCriteria(filter: LogFilter, logQueryLimit: number): NewLogsCriteria {
  checkAlternatives(filter, logQueryLimit)
  const { where, addresses, topics } = filter
  const bounds = where.kind === 'block' ? {} : boundsOf(where.from ?? LATEST, where.to ?? LATEST)
  return {
    addresses: addresses.map((address) => toHex(address)),
    topics: topics.map((alternatives) => alternatives.map((topic) => toHex(topic))),
    fromBlock: undefined,
    toBlock: undefined,
    ...bounds,
  }
}

/** Converts a filter's range to block numbers, where `latest` means no bound. Throws for a range that geth rejects. */
function boundsOf(from: NumberSelector, to: NumberSelector): { fromBlock?: number; toBlock?: number } {
  if (isTag(from, 'pending') || isTag(to, 'pending'))
    throw failed('invalidParams', 'pending logs are not supported')

  const fromBlock = numberOf(from)
  const toBlock = numberOf(to)
  const isOpen = isTag(to, 'latest')
  if (isOpen && (fromBlock !== undefined || isTag(from, 'latest')))
    return fromBlock === undefined ? {} : { fromBlock }
  if (toBlock === undefined || fromBlock === undefined || toBlock < fromBlock)
    throw failed('invalidParams', 'invalid block range params')
  return { fromBlock, toBlock }
}

function numberOf(selector: NumberSelector): number | undefined {
  if (selector.kind === 'number') return selector.number
  return isTag(selector, 'earliest') ? 0 : undefined
}

function isTag(selector: NumberSelector, tag: string): boolean {
  return selector.kind === 'tag' && selector.tag === tag
}

const RECEIPTS = fieldNames('transactionHashes')

function transactionHashes(value: unknown, index: number): readonly BlockHash[] {
  const at = rootOf(index, 'input')
  let hashes: readonly BlockHash[] = []
  for (const [, given, key] of structFields(objectOf(value, at, 'filters.input'), RECEIPTS))
    hashes = listOf(given, inside(at, key), '[]common.Hash').map((hash) => blockHash(hash, index))
  return hashes
}
