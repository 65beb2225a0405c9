/** JSON-RPC methods that look up one transaction, by hash or by block and index. */
import { keccak256 } from '#wasm/keccak.ts'
import { toHex } from '#lib/bytes.ts'
import { EncodedResult } from '#rpc/answer.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { jsonBytes } from '#rpc/encode/json-bytes.ts'
import { type BlockPlace, hash32, hexUint, numberPlace, readParams, required } from '#rpc/decode/params.ts'
import { transactionPlace, writeTransaction } from '#rpc/encode/transaction-bytes.ts'
import {
  type AnswerContext,
  findNumber,
  ForwardWanted,
  headerAt,
  NO_CLIENT,
  isUnmarked,
  prunedHistory,
} from '#replica/rpc/view/answer-context.ts'
import type { Handler, Handlers } from '#replica/rpc/call/handler.ts'
import { extraReader, HASH, type OneTransaction, receiptOf, transactionAt } from './block.ts'

const NUMBER = required<BlockPlace>(numberPlace)
const TRANSACTION = required(hash32)
const rawByNumber = byPlace(NUMBER, raw, '0x')

export const transactionMethods = {
  eth_getTransactionByHash: (params, context) => {
    const [hash] = readParams(params, TRANSACTION)
    const found = findTransaction(context, hash)
    // It may be in a transaction pool or in a block that is not here yet, so only an execution client knows.
    if (found === undefined) throw new ForwardWanted({ result: null })
    return whole(found, context, hash)
  },
  eth_getRawTransactionByHash: (params, context) =>
    rawTransaction(context, ...readParams(params, TRANSACTION)),
  eth_getTransactionReceipt: (params, context) => {
    const [hash] = readParams(params, TRANSACTION)
    const found = findTransaction(context, hash)
    if (found !== undefined) return new EncodedResult(receiptOf(context, found, hash))
    // Every stored block has its receipts, so this one does not exist unless it predates the oldest stored
    // block.
    if (context.snapshot.chainFrom > 0) throw prunedHistory(context)
    return null
  },
  drover_transactionStatus: (params, { snapshot, head }) => {
    const { number = Infinity } = snapshot.transaction(...readParams(params, TRANSACTION)) ?? {}
    if (number > head.head.number) throw new ForwardWanted({ error: NO_CLIENT })
    const block = { blockNumber: quantityText(number), blockHash: headerAt({ snapshot }, number).hash }
    return { status: 'included', ...block, finalized: number <= head.finalized.number }
  },
  eth_getTransactionByBlockHashAndIndex: byPlace(HASH, whole, null),
  eth_getTransactionByBlockNumberAndIndex: byPlace(NUMBER, whole, null),
  eth_getRawTransactionByBlockHashAndIndex: byPlace(HASH, raw, '0x'),
  eth_getRawTransactionByBlockNumberAndIndex: (params, context) => {
    const [place] = readParams(params, NUMBER, required(hexUint))
    return isUnmarked(context, place) ? '0x' : rawByNumber(params, context)
  },
} satisfies Handlers

export function rawTransaction(context: AnswerContext, hash: Uint8Array): Json {
  const found = findTransaction(context, hash)
  if (found === undefined) throw new ForwardWanted({ result: '0x' })
  return raw(found)
}

/** Finds a transaction by hash. Transactions above the served head count as absent. */
function findTransaction(context: AnswerContext, hash: Uint8Array): OneTransaction | undefined {
  const place = context.snapshot.transaction(hash)
  if (place === undefined || place.number > context.head.head.number) return undefined
  return transactionAt(context, place.number, place.index)
}

function byPlace(
  place: typeof NUMBER,
  answer: (one: OneTransaction, context: AnswerContext) => Json | EncodedResult,
  none: Json,
): Handler {
  return (params, context) => {
    const [where, index] = readParams(params, place, required(hexUint))
    const number = findNumber(context, where)
    const found = number === undefined ? undefined : transactionAt(context, number, index)
    return found === undefined ? none : answer(found, context)
  }
}

function whole(
  { block, raw: bytes, sender, index }: OneTransaction,
  context: AnswerContext,
  hash = keccak256(bytes),
): EncodedResult {
  const place = transactionPlace(block.header, extraReader(context, block.header.number))
  return new EncodedResult(
    jsonBytes((out) => writeTransaction(out, place, { raw: bytes, hash, sender, index })),
  )
}

function raw(one: OneTransaction): Json {
  return toHex(one.raw)
}
