/**
 * Fetches a block for backfill and verifies all of it. The expected hash is its child's parent hash. The
 * header must have that hash, the body and receipts must match the header's roots, and senders are recovered
 * from the signatures. A block without known rules is stored as such, with the client's JSON.
 */
import {
  blockFromJson,
  checkedHeaderFromJson,
  needsRawBlock,
  receiptFromJson,
} from '#chain/block/block-json.ts'
import type { Address, BlockHash } from '#chain/block/block-ref.ts'
import { blobBaseFee } from '#chain/block/fees.ts'
import type { Block, BlockFrame } from '#chain/block/frame.ts'
import { blockDifference, type Difference, receiptsDifference } from '#chain/block/verify-block.ts'
import { jsonBigint, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { type ChainConfig, MISMATCH_KEY } from '#chain/fork/rules.ts'
import { headerFromJson } from '#chain/header/header-json.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { decodeFrame } from '#feed/codec/frame.ts'
import { findRootMismatch } from '#feed/codec/frame-check.ts'
import type { Clock } from '#io/clock.ts'
import type { Compressor } from '#io/compress.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { BackfillBlock } from '#link/codec/state-sync.ts'
import { fetchOpaqueBlock } from '#rpc/fetch-opaque-block.ts'

/** Yellow Paper §11.1. */
const OMMERS_MAX = 2
/** EIP-4844. */
const BLOB_TYPE = 3
/** About 5 ms of work. */
const SENDERS_PER_YIELD = 16

/** Calls a JSON-RPC method on an execution client. Returns undefined if no result is available now. */
export type CallClient = (method: string, params: readonly unknown[]) => Promise<unknown>

export interface FetchDeps {
  readonly callClient: CallClient
  readonly config: Pick<ChainConfig, 'rulesAt'>
  /** Sleeping lets the thread apply a new block in the meantime. */
  readonly clock: Clock
}

/**
 * Fetches a block and its receipts from an execution client, and verifies them.
 *
 * @param isChildWithoutRules if so, the block is too, because it is not known since when the rules have been wrong
 * @throws Fault backfill/unavailable, backfill/unproven, backfill/rules-mismatch, chain/*
 */
export async function fetchVerifiedBlock(
  { hash, isChildWithoutRules }: { readonly hash: BlockHash; readonly isChildWithoutRules: boolean },
  deps: FetchDeps,
): Promise<BlockFrame> {
  let cause: Fault | undefined
  try {
    const frame = isChildWithoutRules ? undefined : await fetchWithRules(hash, deps)
    if (frame !== undefined) return frame
  } catch (error) {
    if (!(error instanceof Fault) || !isUnknownRule(error)) throw error
    cause = error
  }
  const fetched = await fetchOpaqueBlock(hash, { call: deps.callClient, clock: deps.clock })
  if (fetched === undefined) throw unavailable('eth_getBlockByHash or eth_getBlockReceipts')
  if (fetched.frame.clientJson?.uncommitted) throw unprovenTransactions()
  // The JSON was wrong, not of an unknown layout.
  if (cause !== undefined && cause.code !== 'chain/unknown-fork' && fetched.ignored.length > 0) throw cause
  return fetched.frame
}

/** Returns whether an error shows a fork, header or transaction that this release does not know. */
function isUnknownRule(error: Fault): boolean {
  if (error.code === 'chain/unknown-fork')
    return error.detail['key'] !== MISMATCH_KEY && !error.detail['isFinal']
  return error.code === 'chain/unknown-transaction-type' || error.code === 'chain/header-mismatch'
}

function unavailable(method: string): Fault {
  return new Fault(
    'backfill/unavailable',
    `${method} returned no result: the master or its execution client is unreachable, or the client does not have the block`,
  )
}

function unprovenTransactions(): Fault {
  const message = 'execution client reports transactions that no header root commits to'
  return new Fault('chain/unknown-fork', message, { isFinal: true })
}

/** Returns undefined if the header has unknown fields. */
async function fetchWithRules(
  hash: BlockHash,
  { callClient, config, clock }: FetchDeps,
): Promise<BlockFrame | undefined> {
  const need = async (method: string, ...more: readonly unknown[]): Promise<unknown> => {
    const result = await callClient(method, [hash, ...more])
    if (result !== undefined && result !== null) return result
    throw unavailable(method)
  }
  const json = await need('eth_getBlockByHash', true)
  const { number, timestamp, hasUnknownFields } = checkedHeaderFromJson(json, hash)
  if (hasUnknownFields) return undefined
  if (config.rulesAt(number, timestamp).set.hasUnprovenTransactions) throw unprovenTransactions()
  const named = jsonList(jsonObject(json, 'block')['uncles'] ?? [], 'uncles').slice(0, OMMERS_MAX)
  const ommers = await Promise.all(named.map((_, i) => need('eth_getUncleByBlockHashAndIndex', `0x${i}`)))
  const raw = needsRawBlock(json) ? await need('debug_getRawBlock') : undefined
  const block = { ...blockFromJson(json, hash, raw), ommers: ommers.map((ommer) => headerFromJson(ommer)) }
  rejectIfDifferent(blockDifference(block))
  const receiptsJson =
    block.transactions.length === 0 ? [] : jsonList(await need('eth_getBlockReceipts'), 'receipts')
  const receipts = block.transactions.map(({ type }, i) => receiptFromJson(receiptsJson[i], type))
  rejectIfDifferent(receiptsDifference(block, receipts))
  checkBlobPrice(block, receiptsJson, config)
  return { block: { ...block, senders: await recoverSenders({ block }, clock) }, receipts }
}

/**
 * Verifies a block from another replica, with the same root and signature checks as `fetchVerifiedBlock`.
 * @throws Fault backfill/unproven, chain/*
 */
export async function verifyReplicaBlock(
  hash: BlockHash,
  received: BackfillBlock,
  { compress, clock }: { readonly compress: Compressor; readonly clock: Clock },
): Promise<BlockFrame> {
  const frame = decodeReceived(received, compress)
  if (frame.block.header.hash !== hash)
    throw new Fault('backfill/unproven', 'another replica returned a different block')
  const reason = findRootMismatch(frame)
  if (reason !== undefined)
    throw new Fault('backfill/unproven', `another replica returned a block whose ${reason}`)
  return { ...frame, block: { ...frame.block, senders: await recoverSenders(frame, clock) } }
}

function decodeReceived({ frame }: BackfillBlock, compress: Compressor): BlockFrame {
  try {
    return decodeFrame(frame, compress)
  } catch (cause) {
    // The protobuf decoder throws plain errors.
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
 * Checks the blob gas price, which no root covers and which a replica computes itself. Rules from
 * `eth_config` are wrong for blocks of earlier forks.
 */
function checkBlobPrice(
  { header, transactions }: Block,
  receipts: readonly unknown[],
  config: Pick<ChainConfig, 'rulesAt'>,
): void {
  const index = transactions.findIndex(({ type }) => type === BLOB_TYPE)
  if (index < 0) return
  const reported = jsonBigint(jsonObject(receipts[index], 'receipt')['blobGasPrice'], 'blobGasPrice')
  const { blob } = config.rulesAt(header.number, header.timestamp)
  const own = blob && blobBaseFee(header.excessBlobGas ?? 0n, blob)
  if (own !== reported)
    throw new Fault(
      'backfill/rules-mismatch',
      `blob gas price is ${reported} at the execution client, but ${own} under this store's chain config: lower --block-history`,
    )
}

async function recoverSenders(
  { block, withoutRules }: Pick<BlockFrame, 'block' | 'withoutRules'>,
  clock: Clock,
): Promise<Address[]> {
  const senders: Address[] = []
  for (const [i, transaction] of block.transactions.entries()) {
    if (i % SENDERS_PER_YIELD === 0) await clock.sleep(0)
    // Frontier rules accept every signature that a later fork does.
    const sender = recoverSender(transaction, 'frontier') ?? (withoutRules && block.senders[i])
    if (sender === undefined)
      throw new Fault('backfill/unproven', `transaction ${i} has an invalid signature`)
    senders.push(sender)
  }
  return senders
}
