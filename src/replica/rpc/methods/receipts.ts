/**
 * JSON-RPC methods that return receipts. A block's receipts are encoded once, as a list, and a single receipt is
 * then a slice of that list. Until the list is cached, single receipts are encoded one by one.
 */
import { shortLivedCopy } from '#base/lib/bytes.ts'
import { blockSelector, hash32, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { encodedJson, type JsonBytes, jsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { writeReceipt } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import type { CachedJson } from '#replica/rpc/view/result-cache.ts'
import { findNumber, prunedHistory, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { countReceiptsAndLogs } from '#store/codec/receipt.ts'
import type { StoredReceipt } from '#store/store-view.ts'
import {
  type BlockEncoding,
  blockKey,
  encodingOf,
  isLargeBlock,
  missingReceipts,
  receiptAt,
  transactionAt,
} from './block.ts'
import {
  type AnnexedTransaction,
  requireCommitted,
  transactionOf,
  writeOpaqueReceipt,
} from './opaque-block.ts'

/**
 * The most receipts and logs of a block that an RPC thread encodes itself, which takes it a few milliseconds. A
 * call for more is offloaded to a compute thread.
 */
const INLINE_RECEIPTS_AND_LOGS_MAX = 1_500
/** Once a block's single receipts have been requested this often, per transaction, all of them are encoded. */
const SHARE_BEFORE_LIST = 1 / 4

/** The cache entry that counts down the requests until a block's receipts are encoded as a list. */
interface Countdown {
  readonly heldBytes: number
  left: number
}

export const receiptMethods = {
  eth_getBlockReceipts: (params, context) => {
    const number = findNumber(context, ...readParams(params, required(blockSelector)))
    return (number === undefined ? undefined : receiptsOf(context, number)) ?? null
  },
  eth_getTransactionReceipt: (params, context) => {
    const [hash] = readParams(params, required(hash32))
    const location = context.storeView.transaction(hash)
    const isServed = location !== undefined && location.number <= context.head.head.number
    const receipt = isServed ? receiptOf(context, location, hash) : undefined
    if (receipt !== undefined) return new EncodedResult(receipt)

    // Every stored block has its receipts. The transaction may still be in a block before the oldest stored
    // one (`chainFrom`), so forward the call unless the store reaches back to genesis.
    if (context.storeView.chainFrom > 0) throw prunedHistory(context)
    return null
  },
} satisfies Handlers

/** Returns the JSON of one receipt, or undefined if the block lacks its transaction. */
function receiptOf(
  context: RpcContext,
  { number, index }: { readonly number: number; readonly index: number },
  hash: Uint8Array,
): Uint8Array | undefined {
  const key = listKey(context, number)
  const list = context.cache.get<CachedJson>(key, () => undefined)
  const from = list?.offsets?.[index]
  const next = list?.offsets?.[index + 1]
  // Copy the slice, so that a slow reader does not keep a whole list in memory. A comma or a bracket follows it.
  if (list !== undefined && next !== undefined) return shortLivedCopy(list.json.subarray(from, next - 1))

  const transaction = transactionAt(context, number, index)
  if (transaction === undefined) return undefined
  if (context.options.cacheBytes > 0) countRequest(context, number, key)

  const { raw, sender, annex, block } = transaction
  const receipt = receiptAt(context, number, index)
  return jsonBytes((out) => writeStoredReceipt(out, block, { raw, hash, sender, index, annex }, receipt))
}

/** Counts a request for a single receipt, and caches the block's list once that pays, unless the block is too large. */
function countRequest(context: RpcContext, number: number, key: string): void {
  const { cache, storeView } = context
  const countdown = cache.get<Countdown>(`until ${key}`, () => {
    const count = storeView.blockSummary(number)?.transactionCount ?? 0
    return { heldBytes: 0, left: Math.ceil(count * SHARE_BEFORE_LIST) }
  })
  if (countdown === undefined || countdown.left-- > 0) return

  const isIncomplete = storeView.annex(number)?.changes?.uncommitted !== undefined
  if (!isIncomplete && !hasManyReceipts(context, number)) receiptsOf(context, number)?.free?.()
  // Try only once, because the list may not fit into the cache. If it does, this entry is evicted before it.
  countdown.left = Number.POSITIVE_INFINITY
}

/** Encodes all receipts of a block as a JSON array. */
function receiptsOf(context: RpcContext, number: number): EncodedResult | undefined {
  const { cache, pace, storeView } = context
  return cache.encoded(listKey(context, number), (offsets) => {
    requireCommitted(storeView.annex(number))
    offloadManyReceipts(context, number)

    const block = storeView.rawBlock(number)
    if (block === undefined) return undefined
    const receipts = storeView.receipts(number, pace)
    if (receipts === undefined) throw missingReceipts(number)
    const encoding = encodingOf(context, block.header)

    return encodedJson((out) => {
      out.text('[')
      receipts.forEach((receipt, index) => {
        pace()
        if (index > 0) out.text(',')
        offsets.push(out.length)
        writeStoredReceipt(out, encoding, transactionOf(block, index), receipt)
      })
      offsets.push(out.text(']').length)
    })
  })
}

function listKey(context: RpcContext, number: number): string {
  return `receipts ${blockKey(context, number)}`
}

function writeStoredReceipt(
  out: JsonBytes,
  { header, annex, receiptContext, blobGasPrice }: BlockEncoding,
  transaction: AnnexedTransaction,
  receipt: StoredReceipt,
): void {
  if (annex !== undefined)
    return writeOpaqueReceipt(out, { header, receiptContext, annex }, { ...transaction, stored: receipt })
  const { raw, hash, sender, index } = transaction
  writeReceipt(out, receiptContext, { raw, hash, sender, index, receipt, blobGasPrice })
}

/**
 * Offloads a call for all receipts of a block, before any is decoded, if they are too many for an RPC thread.
 * Only such a thread has `offloadNow`.
 *
 * @throws OffloadRequired
 */
export function offloadManyReceipts(context: RpcContext, number: number): void {
  if (context.offloadNow && hasManyReceipts(context, number)) context.offloadNow()
}

function hasManyReceipts(context: RpcContext, number: number): boolean {
  // Check the gas as well as the count, because even a few logs may hold much data.
  if (isLargeBlock(context, number)) return true

  const list = context.storeView.receiptList(number)
  return list !== undefined && countReceiptsAndLogs(list) > INLINE_RECEIPTS_AND_LOGS_MAX
}
