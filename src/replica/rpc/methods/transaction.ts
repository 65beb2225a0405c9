/** JSON-RPC methods that look up one transaction, by hash or by block and index. */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex } from '#base/lib/bytes.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { jsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import {
  type BlockSelector,
  hash32,
  hexUint,
  numberSelector,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { writeTransaction } from '#ethereum/rpc/encode/transaction-bytes.ts'
import {
  type RpcContext,
  findNumber,
  ForwardRequired,
  headerAt,
  NO_CLIENT,
  isUnsetFinalityTag,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handler, Handlers } from '#replica/rpc/call/handler.ts'
import { extraReader, HASH, type LoadedTransaction, transactionAt } from './block.ts'
import { opaqueTransactionWriter } from './opaque-block.ts'
import { PRUNED_HISTORY } from '#ethereum/rpc/server/errors.ts'

const NUMBER = required<BlockSelector>(numberSelector)
const TRANSACTION = required(hash32)
const rawByNumber = byBlockAndIndex(NUMBER, raw, '0x')

export const transactionMethods = {
  eth_getTransactionByHash: (params, context) => {
    const [hash] = readParams(params, TRANSACTION)
    const found = findTransaction(context, hash)
    // Forward an unknown hash, because the transaction may be in a node's pool, or in a block that this
    // replica lacks.
    if (found === undefined) throw unknownTransaction(context, null)
    return transactionResult(found, context, hash)
  },
  eth_getRawTransactionByHash: (params, context) =>
    rawTransaction(context, ...readParams(params, TRANSACTION)),
  drover_transactionStatus: (params, { storeView, head }) => {
    const [hash] = readParams(params, TRANSACTION)
    const { number = Infinity } = storeView.transaction(hash) ?? {}
    if (number > head.head.number)
      throw new ForwardRequired({ reason: 'unknown_transaction', error: NO_CLIENT })

    const block = { blockNumber: quantityText(number), blockHash: headerAt({ storeView }, number).hash }
    return { status: 'included', ...block, finalized: number <= head.finalized.number }
  },
  eth_getTransactionByBlockHashAndIndex: byBlockAndIndex(HASH, transactionResult, null),
  eth_getTransactionByBlockNumberAndIndex: byBlockAndIndex(NUMBER, transactionResult, null),
  eth_getRawTransactionByBlockHashAndIndex: byBlockAndIndex(HASH, raw, '0x'),
  eth_getRawTransactionByBlockNumberAndIndex: (params, context) => {
    const [selector] = readParams(params, NUMBER, required(hexUint))
    return isUnsetFinalityTag(context, selector) ? '0x' : rawByNumber(params, context)
  },
} satisfies Handlers

export function rawTransaction(context: RpcContext, hash: Uint8Array): Json {
  const found = findTransaction(context, hash)
  if (found === undefined) throw unknownTransaction(context, '0x')
  return raw(found)
}

/**
 * Forwards the lookup of an unknown transaction. If no node serves it, the caller gets `result`, or an error
 * if the store has pruned blocks, because the transaction may be in one of them.
 */
function unknownTransaction({ storeView }: RpcContext, result: Json): ForwardRequired {
  const fallback = storeView.prunedBelow > 0 ? { error: PRUNED_HISTORY } : { result }
  return new ForwardRequired({ reason: 'unknown_transaction', ...fallback })
}

/** Finds a transaction by hash. Transactions above the served head count as absent. */
function findTransaction(context: RpcContext, hash: Uint8Array): LoadedTransaction | undefined {
  const location = context.storeView.transaction(hash)
  if (location === undefined || location.number > context.head.head.number) return undefined
  return transactionAt(context, location.number, location.index)
}

/** Creates a handler that encodes the transaction at a block and index, or returns `none` if there is no such transaction. */
function byBlockAndIndex(
  selectorParam: typeof NUMBER,
  encode: (one: LoadedTransaction, context: RpcContext) => Json | EncodedResult,
  none: Json,
): Handler {
  return (params, context) => {
    const [where, index] = readParams(params, selectorParam, required(hexUint))
    const number = findNumber(context, where)
    const found = number === undefined ? undefined : transactionAt(context, number, index)
    return found === undefined ? none : encode(found, context)
  }
}

function transactionResult(
  { block, raw: bytes, sender, index, annex }: LoadedTransaction,
  context: RpcContext,
  knownHash?: Uint8Array,
): EncodedResult {
  const { number } = block.header
  const blockFields = { ...block.transactionContext, extraOf: extraReader(context, number) }

  if (block.annex !== undefined) {
    // Only a block without trusted rules, or with parts of unknown layout, has an annex, which records how
    // the node's JSON differs. There, a transaction's hash need not be the hash of its bytes, so read the
    // stored one.
    const hash = knownHash ?? (context.storeView.logContext(number)?.transactionHash(index) as Uint8Array)
    const write = opaqueTransactionWriter(blockFields, block.annex)
    return new EncodedResult(jsonBytes((out) => write(out, { raw: bytes, hash, sender, index, annex })))
  }

  const hash = knownHash ?? keccak256(bytes)
  return new EncodedResult(
    jsonBytes((out) => writeTransaction(out, blockFields, { raw: bytes, hash, sender, index })),
  )
}

function raw(one: LoadedTransaction): Json {
  return toHex(one.raw)
}
