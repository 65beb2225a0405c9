/**
 * JSON-RPC methods that return blocks, headers and uncles.
 *
 * The store keeps a block's transactions in *groups* of `GROUP_TRANSACTIONS`, which can be read separately. A
 * block without trusted rules, or with parts of unknown layout, also has an *annex*, which records how the
 * node's JSON differs from what can be derived from the block's bytes. Each of its transactions then has an
 * annex too.
 */
import { blobBaseFee } from '#ethereum/chain/block/fees.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { type BlockWithHashes, encodedBlock } from '#ethereum/rpc/encode/block-bytes.ts'
import { headerJson, type Json, ommerJson, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import {
  blockHash,
  type BlockSelector,
  boolean,
  hexUint,
  numberSelector,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { changedLogFields } from '#ethereum/rpc/encode/opaque-json.ts'
import { type ReceiptContext, createReceiptContext } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { createTransactionContext, type TransactionContext } from '#ethereum/rpc/encode/transaction-bytes.ts'
import type { BlockAnnex } from '#store/codec/annex.ts'
import { GROUP_TRANSACTIONS } from '#store/rows/body-rows.ts'
import type { BlockSummary, StoredReceipt } from '#store/store-view.ts'
import {
  forwardByRules,
  type RpcContext,
  findNumber,
  headerAt,
  isUnsetFinalityTag,
  needsExecutionClient,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handler, Handlers } from '#replica/rpc/call/handler.ts'
import { encodedOpaqueBlock, opaqueHeaderJson, requireCommitted } from './opaque-block.ts'

/** The parameters that select a block by its number or tag, and by its hash. */
export const NUMBER = required<BlockSelector>(numberSelector)
export const HASH = required<BlockSelector>((value, index) => ({
  kind: 'hash',
  hash: blockHash(value, index),
  requireCanonical: false,
}))
const FULL = required(boolean)
/** A block with more gas is offloaded to a compute thread. At this limit, encoding takes a few milliseconds. */
const INLINE_GAS_MAX = 64_000_000n

export const blockMethods = {
  eth_getBlockByNumber: (params, context) => requestedBlock(context, params, NUMBER),
  eth_getBlockByHash: (params, context) => requestedBlock(context, params, HASH),
  eth_getHeaderByNumber: (params, context) => {
    const [selector] = readParams(params, NUMBER)
    return isUnsetFinalityTag(context, selector) ? null : headerOf(context, selector)
  },
  eth_getHeaderByHash: (params, context) => headerOf(context, ...readParams(params, HASH)),
  eth_getBlockTransactionCountByNumber: counting(NUMBER, transactionCount),
  eth_getBlockTransactionCountByHash: counting(HASH, transactionCount),
  eth_getUncleCountByBlockNumber: counting(NUMBER, ({ ommers }) => ommers.length),
  eth_getUncleCountByBlockHash: counting(HASH, ({ ommers }) => ommers.length),
  eth_getUncleByBlockNumberAndIndex: (params, context) =>
    ommerAt(context, ...readParams(params, NUMBER, required(hexUint))),
  eth_getUncleByBlockHashAndIndex: (params, context) =>
    ommerAt(context, ...readParams(params, HASH, required(hexUint))),
} satisfies Handlers

/** Handles eth_getBlockByNumber and eth_getBlockByHash. On some chains, a call with further parameters is forwarded. */
function requestedBlock(context: RpcContext, params: unknown, selector: typeof NUMBER) {
  if (Array.isArray(params) && params.length > 2) forwardByRules(context, 'block options')
  return blockResult(context, ...readParams(params, selector, FULL))
}

/**
 * The cache memory per transaction: the typed arrays for its bytes, hash and sender, and the bloom data
 * cached for its logs.
 */
const TRANSACTION_VIEWS_BYTES = 1_024
/** Memory for a header and the JSON fragments that its receipts share. */
const GROUP_BYTES = 4_096

/** One transaction, with the block data that its storage group shares. */
export interface LoadedTransaction {
  readonly raw: Uint8Array
  readonly sender: Uint8Array
  readonly index: number
  readonly annex: Uint8Array | undefined
  readonly block: BlockEncoding
}

/**
 * The data needed to encode a block's transactions and receipts. It comes from the block's annex if there is
 * one, and otherwise from the block's rules.
 */
export interface BlockEncoding {
  readonly header: Header
  readonly annex: BlockAnnex | undefined
  readonly transactionContext: TransactionContext
  readonly receiptContext: ReceiptContext
  readonly blobGasPrice: bigint | undefined
}

/** Prepares the encoding of a block's transactions and receipts. */
export function encodingOf(context: RpcContext, header: Header): BlockEncoding {
  const annex = context.storeView.annex(header.number)
  if (annex !== undefined) {
    // Use neither rules nor a dialect, because the annex records how the node's fields differ from geth's.
    const transactionContext = createTransactionContext(header)
    const receiptContext = createReceiptContext(
      header,
      undefined,
      changedLogFields(header.timestamp, annex.changes),
    )
    return { header, annex, transactionContext, receiptContext, blobGasPrice: undefined }
  }

  const { config } = context

  // Prefer the rules under which a master has executed the block, which are available before all masters
  // trust them.
  const rules =
    config.executedRulesAt?.(header.number, header.timestamp) ??
    config.rulesAt(header.number, header.timestamp)
  return {
    header,
    annex,
    transactionContext: createTransactionContext(header, undefined, context.settings.dialect),
    receiptContext: receiptContextOf(context, header, rules),
    blobGasPrice: blobPriceOf(header, rules),
  }
}

/** Returns the part of a cache key that identifies the JSON of a block, which changes with the node's dialect. */
export function blockKey({ storeView, settings }: RpcContext, number: number): string {
  return `${storeView.hashAt(number)} ${settings.dialect}`
}

/** Reads one transaction. Only the storage group that contains it is loaded and cached. */
export function transactionAt(
  context: RpcContext,
  number: number,
  index: number,
): LoadedTransaction | undefined {
  const { cache, storeView } = context
  const group = Math.floor(index / GROUP_TRANSACTIONS)
  const cached = cache.get(`group ${group} ${blockKey(context, number)}`, () => {
    const { senders, transactions, annexes } = storeView.transactionGroup(number, group) ?? {}
    if (senders === undefined || transactions?.[0] === undefined) return undefined

    const views = transactions.length * TRANSACTION_VIEWS_BYTES
    const heldBytes = GROUP_BYTES + transactions[0].buffer.byteLength + views
    return {
      senders,
      transactions,
      annexes,
      block: encodingOf(context, headerAt(context, number)),
      heldBytes,
    }
  })

  const raw = cached?.transactions[index % GROUP_TRANSACTIONS]
  const sender = cached?.senders[index % GROUP_TRANSACTIONS]
  const annex = cached?.annexes?.[index % GROUP_TRANSACTIONS]
  if (cached && raw && sender) return { raw, sender, index, annex, block: cached.block }

  // The store lacks the transaction. Forward the call if the node lists further ones that the block's roots
  // do not commit to, because it may be one of those.
  requireCommitted(storeView.annex(number))
  return undefined
}

/** Reads the receipt of a stored transaction. */
export function receiptAt({ storeView }: RpcContext, number: number, index: number): StoredReceipt {
  const receipt = storeView.receipt(number, index)
  if (receipt === undefined) throw missingReceipts(number)
  return receipt
}

/** Returns the error for a stored block without receipts. */
export function missingReceipts(number: number): Error {
  return failed('internal', `the receipts of block ${number} are not in the store`)
}

/** Builds the fields that a block's receipts share. Some chains derive extra fields from the block's first transaction. */
function receiptContextOf({ storeView, settings }: RpcContext, header: Header, rules: Rules): ReceiptContext {
  const { receiptFields } = rules.set
  const first = receiptFields && storeView.transactionGroup(header.number, 0)?.transactions[0]
  return createReceiptContext(header, first && receiptFields?.(first, settings.dialect))
}

/**
 * Returns a lazy reader, by transaction index, for the chain-specific (`extra`) fields of a block's receipts.
 */
export function extraReader(context: RpcContext, number: number): (index: number) => StoredReceipt['extra'] {
  return (index) => receiptAt(context, number, index).extra
}

function blobPriceOf(header: Header, { blob }: Rules): bigint | undefined {
  return blob && header.excessBlobGas !== undefined ? blobBaseFee(header.excessBlobGas, blob) : undefined
}

function blockResult(context: RpcContext, selector: BlockSelector, full: boolean): Json | EncodedResult {
  const number = findNumber(context, selector)
  if (number === undefined) return null

  const transactions = full ? 'full' : 'hashes'
  const encoded = context.cache.encoded(`${transactions} ${blockKey(context, number)}`, () => {
    if (full) offloadLargeBlock(context, number)
    const block = full ? context.storeView.rawBlock(number) : blockWithHashes(context, number)
    if (block === undefined) return undefined

    const annex = context.storeView.annex(number)
    const extraOf = extraReader(context, number)
    return annex === undefined
      ? encodedBlock({ ...block, extraOf, dialect: context.settings.dialect }, context.pace)
      : encodedOpaqueBlock({ ...block, annex }, { extraOf, pace: context.pace })
  })
  return encoded ?? null
}

function blockWithHashes(context: RpcContext, number: number): (BlockSummary & BlockWithHashes) | undefined {
  const summary = context.storeView.blockSummary(number)
  const hashes = summary && context.storeView.transactionHashes(number)
  return summary && hashes && { header: headerAt(context, number), hashes: [hashes], ...summary }
}

/**
 * Offloads a call that reads all of a block, if the block is too large for an RPC thread.
 *
 * @throws OffloadRequired
 */
export function offloadLargeBlock(context: RpcContext, number: number): void {
  if (context.offloadNow && isLargeBlock(context, number)) context.offloadNow()
}

/** Returns whether a block is too large for an RPC thread to encode. */
export function isLargeBlock(context: RpcContext, number: number): boolean {
  return headerAt(context, number).gasUsed > INLINE_GAS_MAX
}

function headerOf(context: RpcContext, selector: BlockSelector): Json {
  const number = findNumber(context, selector)
  if (number === undefined) return null

  const { storeView, settings } = context
  const header = headerAt(context, number)
  const annex = storeView.annex(number)
  if (annex !== undefined) return opaqueHeaderJson({ header, annex })

  // Add the block's size if the node's headers have that field, unless this store holds only the state, and
  // so has no bodies.
  const hasSize = inDialect(settings.dialect, 'headerSize') && storeView.holds !== 'state'
  const summary = hasSize ? storeView.blockSummary(number) : undefined
  return Object.assign(headerJson(header), summary && { size: quantityText(summary.size) })
}

function ommerAt(context: RpcContext, selector: BlockSelector, index: number): Json {
  const ommer = summaryAt(context, selector)?.ommers[index]
  if (ommer?.hasUnknownFields) throw needsExecutionClient('the fields of uncles')
  return ommer === undefined ? null : ommerJson(ommer)
}

type NumberedSummary = BlockSummary & { readonly number: number }

function summaryAt(context: RpcContext, selector: BlockSelector): NumberedSummary | undefined {
  const number = findNumber(context, selector)
  if (number === undefined) return undefined
  const summary = context.storeView.blockSummary(number)
  return summary && { number, ...summary }
}

/** Counts a block's transactions. Forwards the call if the node lists more than the block's roots commit to. */
function transactionCount(block: NumberedSummary, { storeView }: RpcContext): number {
  requireCommitted(storeView.annex(block.number))
  return block.transactionCount
}

/** Creates a handler that returns `count` of the selected block, or null if the block is unknown. */
function counting(
  selectorParam: typeof NUMBER,
  count: (block: NumberedSummary, context: RpcContext) => number,
): Handler {
  return (params, context) => {
    const block = summaryAt(context, ...readParams(params, selectorParam))
    return block === undefined ? null : quantityText(count(block, context))
  }
}
