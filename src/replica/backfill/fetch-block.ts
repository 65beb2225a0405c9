/**
 * Fetches an old block for backfill, which fills a store's block history, and verifies all of it: the body
 * and receipts must match the header's roots, and senders are recovered from the signatures. RLP is tried
 * first, because it is the cheapest form for the node and the replica. JSON is the fallback, and only a JSON
 * response can show that the node lacks a block.
 *
 * A block *without rules* is one whose fork, header or transactions this release does not know. It is marked
 * as such, and is stored together with the node's JSON.
 */
import {
  blockFromJson,
  checkedHeaderFromJson,
  needsRawBlock,
  receiptFromJson,
} from '#ethereum/chain/block/block-json.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { blobBaseFee } from '#ethereum/chain/block/fees.ts'
import { frameOfFlat } from '#ethereum/chain/block/flat-block.ts'
import type { Block, BlockFrame } from '#ethereum/chain/block/frame.ts'
import { blockDifference, type Difference, receiptsDifference } from '#ethereum/chain/block/verify-block.ts'
import {
  jsonBigint,
  jsonBytes,
  jsonHash,
  jsonList,
  jsonNumber,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { type ChainConfig, isActive, MISMATCH_KEY } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { decodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { isSystem } from '#ethereum/chain/transaction/transaction.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { findRootMismatch } from '#cluster/feed/codec/frame-check.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import { Fault, faultCode, messageOf, unlessFault } from '#base/lib/fault.ts'
import type { BlockRange } from '#cluster/link/codec/state-sync.ts'
import { classifyError, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { fetchOpaqueBlock } from '#ethereum/rpc/client/fetch-opaque-block.ts'

/** The most ommers that a block can have (Yellow Paper §11.1). */
const OMMERS_MAX = 2
/** The type of a blob transaction (EIP-4844). */
const BLOB_TYPE = 3

/**
 * Calls a JSON-RPC method on a node, and returns its response.
 *
 * @throws Fault backfill/unavailable if the node cannot be asked now
 */
export type CallClient = (
  method: string,
  params: readonly unknown[],
) => Promise<{ readonly result?: unknown; readonly error?: RpcError }>

/** The block to fetch. It is requested by its hash if that is known, and otherwise by its number. */
interface Wanted {
  readonly number: number
  readonly hash: BlockHash | undefined
}

export interface FetchDeps {
  readonly callClient: CallClient
  readonly config: Pick<ChainConfig, 'rulesAt'>
  /** Returns the node's blob gas price at a block, or undefined if the node does not report it. */
  readonly blobPriceAt: (number: number) => Promise<bigint | undefined>
  readonly clock: Clock
}

/**
 * Fetches a block and its receipts as RLP, and verifies them.
 *
 * @returns undefined if the node does not provide them in this form, or if they alone do not prove the block
 * @throws Fault backfill/unavailable
 */
export async function fetchRawBlock(
  { number, hash }: Wanted,
  deps: FetchDeps,
): Promise<BlockFrame | undefined> {
  const [rawBlock, rawReceipts] = await Promise.all(
    ['debug_getRawBlock', 'debug_getRawReceipts'].map((method) =>
      deps.callClient(method, [hash ?? quantityText(number)]),
    ),
  )

  const frame = unlessFault(() => {
    const block = { ...blockFromRlp(decodeRlp(jsonBytes(rawBlock?.result, 'a raw block'))), senders: [] }
    const { header, transactions } = block
    if (hash !== undefined && header.hash !== hash) return undefined

    // Fall back to JSON for a system transaction, whose JSON receipt may have fields that its RLP lacks, and for a
    // node that reports transactions outside the block.
    if (transactions.some(isSystem) || hasUnprovenTransactions(header, deps)) return undefined

    const listed = transactions.length === 0 ? [] : jsonList(rawReceipts?.result, 'raw receipts')
    const receipts = listed.map((one) => decodeReceipt(jsonBytes(one, 'a raw receipt')))
    return findRootMismatch({ block, receipts }) === undefined ? withSenders({ block, receipts }) : undefined
  })
  if (frame === undefined || blobIndexIn(frame.block) < 0) return frame

  // Raw receipts lack the blob gas price, which a replica computes itself. So ask the node for its price, and
  // fall back to JSON unless the two are equal.
  const reported = await deps.blobPriceAt(number)
  return reported !== undefined && reported === ownBlobPrice(frame.block.header, deps) ? frame : undefined
}

/**
 * Creates the function that returns the node's blob gas price at a block of this range. It makes one call for
 * all blocks, when the first price is needed.
 */
export function blobPricesOf(
  { newest, count }: BlockRange,
  callClient: CallClient,
): FetchDeps['blobPriceAt'] {
  let response: ReturnType<CallClient> | undefined
  return async (number) => {
    response ??= callClient('eth_feeHistory', [quantityText(count), quantityText(newest), []])
    const { result } = await response
    return unlessFault(() => {
      const { oldestBlock, baseFeePerBlobGas } = jsonObject(result, 'a fee history')
      const prices = jsonList(baseFeePerBlobGas, 'baseFeePerBlobGas')
      return jsonBigint(prices[number - jsonNumber(oldestBlock, 'oldestBlock')], 'baseFeePerBlobGas')
    })
  }
}

/**
 * Fetches a block and its receipts as JSON, and verifies them.
 *
 * @param isChildWithoutRules true if the block's child has no trusted rules. The block is then marked as
 * without rules too, because it is not known since when the rules have been wrong
 * @throws Fault backfill/pruned, backfill/unavailable, backfill/unproven, backfill/rules-mismatch, chain/*
 */
export async function fetchJsonBlock(
  { isChildWithoutRules, ...wanted }: Wanted & { readonly isChildWithoutRules: boolean },
  deps: FetchDeps,
): Promise<BlockFrame> {
  try {
    return await fetchInAnyLayout(wanted, isChildWithoutRules, deps)
  } catch (error) {
    if (faultCode(error) !== 'backfill/pruned' || wanted.hash === undefined) throw error

    // Check the node's head before reporting the block as pruned, because a node that is still syncing will
    // get it.
    const { result: head } = await deps.callClient('eth_getBlockByNumber', ['latest', false])
    const headNumber = Number((head as { readonly number?: unknown } | undefined)?.number)
    if (headNumber >= wanted.number) throw error
    throw new Fault('backfill/unavailable', 'the node has not reached this block yet')
  }
}

/** Fetches a block as JSON. Decodes it by the known rules if possible, and otherwise as a block without rules. */
async function fetchInAnyLayout(
  wanted: Wanted,
  isChildWithoutRules: boolean,
  deps: FetchDeps,
): Promise<BlockFrame> {
  const method = wanted.hash === undefined ? 'eth_getBlockByNumber' : 'eth_getBlockByHash'
  const json = await requireResult(deps, method, [wanted.hash ?? quantityText(wanted.number), true])
  const { hash: claimed, transactions } = jsonObject(json, 'block')
  const hash = wanted.hash ?? (jsonHash(claimed, 'hash') as BlockHash)

  // Try the known rules first. Go on only if the failure may be due to rules that this release lacks.
  let errorWithRules: Fault | undefined
  try {
    const frame = isChildWithoutRules ? undefined : await fetchWithRules(hash, json, deps)
    if (frame !== undefined) return frame
  } catch (error) {
    if (!(error instanceof Fault)) throw error

    // An empty list that contradicts the header's root means that the node has pruned the block's body.
    const isEmpty = Array.isArray(transactions) && transactions.length === 0
    if (error.detail['field'] === 'transactionsRoot' && isEmpty)
      throw pruned('it returns the block without its transactions')

    if (!isUnknownRule(error)) throw error
    errorWithRules = error
  }

  // Prove the block without rules, reusing the JSON that has already been fetched.
  const call = async (name: string, params: readonly unknown[]): Promise<unknown> => {
    if (name === 'eth_getBlockByHash') return json
    const count = jsonList(transactions, 'transactions').length
    if (name === 'eth_getBlockReceipts' && count > 0) return requireReceipts(deps, hash, 1)
    return (await deps.callClient(name, params)).result
  }
  const fetched = await fetchOpaqueBlock(hash, { call, clock: deps.clock })
  if (fetched === undefined) throw pruned('it returns the block without its transactions')

  // Reject a block for which the node lists transactions that no root in the header commits to.
  const frame = frameOfFlat(fetched.block)
  if (frame.clientJson?.uncommitted) throw unprovenTransactions()

  // `ignored` lists the fields of the node's JSON that contradict what the header's roots prove. If there are
  // any, the response was wrong and not merely in an unknown format, so report the error of the attempt with
  // rules. The exception is an unknown fork, which may have changed the meaning of those fields.
  const hasContradictions = fetched.ignored.length > 0
  if (hasContradictions && errorWithRules !== undefined && errorWithRules.code !== 'chain/unknown-fork')
    throw errorWithRules
  return frame
}

/**
 * Returns whether an error shows a fork, header or transaction that this release does not know, so that the
 * block may be tried without rules. Two errors with the code of an unknown fork do not count: the one for a
 * master's announcement that its node may have other rules than the replicas (`MISMATCH_KEY`), and the one
 * from `unprovenTransactions` (`isFinal`).
 */
function isUnknownRule(error: Fault): boolean {
  if (error.code === 'chain/unknown-fork')
    return error.detail['key'] !== MISMATCH_KEY && !error.detail['isFinal']
  return error.code === 'chain/unknown-transaction-type' || error.code === 'chain/header-mismatch'
}

/**
 * Decodes a block's JSON by the known rules, fetches its ommers and receipts, and verifies all of them.
 * Returns undefined if the header has unknown fields.
 */
async function fetchWithRules(
  hash: BlockHash,
  json: unknown,
  deps: FetchDeps,
): Promise<BlockFrame | undefined> {
  const header = checkedHeaderFromJson(json, hash)
  if (header.hasUnknownFields) return undefined
  if (hasUnprovenTransactions(header, deps)) throw unprovenTransactions()

  const named = jsonList(jsonObject(json, 'block')['uncles'] ?? [], 'uncles').slice(0, OMMERS_MAX)
  const ommers = await Promise.all(
    named.map((_, i) => requireResult(deps, 'eth_getUncleByBlockHashAndIndex', [hash, `0x${i}`])),
  )
  const raw = needsRawBlock(json) ? await requireResult(deps, 'debug_getRawBlock', [hash]) : undefined
  const block = { ...blockFromJson(json, hash, raw), ommers: ommers.map((ommer) => headerFromJson(ommer)) }
  rejectIfDifferent(blockDifference(block))

  const count = block.transactions.length
  const receiptsJson = count === 0 ? [] : await requireReceipts(deps, hash, count)
  const receipts = block.transactions.map(({ type }, i) => receiptFromJson(receiptsJson[i], type))

  // Before Byzantium, a receipt holds a state root. reth stores only a status instead, which cannot match the
  // header's receipts root, so treat such receipts as pruned.
  const needsStateRoots = !isActive(deps.config.rulesAt(header.number, header.timestamp), 'byzantium')
  if (needsStateRoots && receipts.some(({ outcome }) => 'status' in outcome))
    throw pruned('it does not keep the state roots of receipts from before Byzantium')

  rejectIfDifferent(receiptsDifference(block, receipts))
  checkBlobPrice(block, receiptsJson, deps)
  return withSenders({ block, receipts })
}

/**
 * Returns the result of a call without which the block cannot be stored.
 *
 * @throws Fault backfill/pruned if the result is null or the node reports missing data, and
 * backfill/unavailable for any other error
 */
async function requireResult(
  { callClient }: FetchDeps,
  method: string,
  params: readonly unknown[],
): Promise<unknown> {
  const { result = null, error } = await callClient(method, params)
  if (result !== null) return result
  if (error === undefined) throw pruned(`${method} returns null`)
  if (isMissingData(classifyError(error))) throw pruned(`${method} returns "${error.message}"`)
  throw new Fault('backfill/unavailable', `the node rejected ${method}: ${error.message}`)
}

/**
 * Fetches a block's receipts. Fewer than `countMin` count as pruned, because a node that prunes receipts may
 * return an empty list, or only those of certain contracts.
 */
async function requireReceipts(
  deps: FetchDeps,
  hash: BlockHash,
  countMin: number,
): Promise<readonly unknown[]> {
  const receipts = jsonList(await requireResult(deps, 'eth_getBlockReceipts', [hash]), 'receipts')
  if (receipts.length < countMin) throw pruned('eth_getBlockReceipts returns too few receipts')
  return receipts
}

function pruned(evidence: string): Fault {
  return new Fault('backfill/pruned', `the node has pruned this block (${evidence})`)
}

function hasUnprovenTransactions({ number, timestamp }: Header, { config }: FetchDeps): boolean {
  return config.rulesAt(number, timestamp).set.hasUnprovenTransactions === true
}

/** Creates the Fault for a block that cannot be proven in any form. `isFinal` rules out an attempt without rules. */
function unprovenTransactions(): Fault {
  const message = 'node reports transactions that no header root commits to'
  return new Fault('chain/unknown-fork', message, { isFinal: true })
}

/**
 * Decodes and verifies a frame from another replica, with the same root and signature checks as a node's block.
 *
 * @throws Fault backfill/unproven, chain/*
 */
export function verifyReplicaBlock(bytes: Uint8Array, compress: Compressor): BlockFrame {
  const frame = decodeReceived(bytes, compress)
  const reason = findRootMismatch(frame)
  if (reason !== undefined)
    throw new Fault('backfill/unproven', `another replica returned a block whose ${reason}`)
  return withSenders(frame)
}

function decodeReceived(bytes: Uint8Array, compress: Compressor): BlockFrame {
  try {
    return decodeFrame(bytes, compress)
  } catch (cause) {
    // Wrap every error, because the protobuf decoder throws plain errors instead of Faults.
    throw new Fault(
      'backfill/unproven',
      `another replica returned an invalid block: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
}

function rejectIfDifferent(difference: Difference | undefined): void {
  if (difference === undefined) return
  const { field, computed, expected } = difference
  throw new Fault('backfill/unproven', `computed ${field} is ${computed}, but the header has ${expected}`, {
    field,
  })
}

/**
 * Checks that the node's blob gas price equals the one that a replica computes, because no root covers it.
 * They can differ if the store's chain config came from `eth_config`, which does not describe earlier forks.
 */
function checkBlobPrice(block: Block, receipts: readonly unknown[], deps: FetchDeps): void {
  const index = blobIndexIn(block)
  if (index < 0) return

  const reported = jsonBigint(jsonObject(receipts[index], 'receipt')['blobGasPrice'], 'blobGasPrice')
  const own = ownBlobPrice(block.header, deps)
  if (own !== reported)
    throw new Fault(
      'backfill/rules-mismatch',
      `blob gas price is ${reported} at the node, but ${own} under this store's chain config: lower --block-history`,
    )
}

/** Returns the index of the block's first blob transaction, or -1 if it has none. */
function blobIndexIn({ transactions }: Block): number {
  return transactions.findIndex(({ type }) => type === BLOB_TYPE)
}

/** Computes a block's blob gas price from the store's chain config. Returns undefined if its fork has no blobs. */
function ownBlobPrice(header: Header, { config }: FetchDeps): bigint | undefined {
  const { blob } = config.rulesAt(header.number, header.timestamp)
  return blob && blobBaseFee(header.excessBlobGas ?? 0n, blob)
}

/**
 * Replaces the senders that the source has reported with those recovered from the signatures. In a block
 * without rules, a transaction whose sender cannot be recovered keeps the reported one.
 */
function withSenders(frame: BlockFrame): BlockFrame {
  const { block, withoutRules } = frame
  const senders = block.transactions.map((transaction, i) => {
    // Recover by Frontier rules, because they accept every signature that a later fork does.
    const sender = recoverSender(transaction, 'frontier') ?? (withoutRules && block.senders[i])
    if (sender === undefined)
      throw new Fault('backfill/unproven', `transaction ${i} has an invalid signature`)
    return sender
  })
  return { ...frame, block: { ...block, senders } }
}
