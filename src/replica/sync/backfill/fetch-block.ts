/**
 * Fetches a block for backfill and verifies all of it. The expected hash is its child's parent hash. The
 * header must have that hash, the body and receipts must match the header's roots, and senders are recovered
 * from the signatures.
 */
import {
  blockFromJson,
  checkedHeaderFromJson,
  needsRawBlock,
  receiptFromJson,
} from '#chain/block/block-json.ts'
import type { Address, BlockHash } from '#chain/block/block-ref.ts'
import { blockFromRlp } from '#chain/block/block-rlp.ts'
import { blobBaseFee } from '#chain/block/fees.ts'
import type { Block, Frame } from '#chain/block/frame.ts'
import { blockDifference, type Difference, receiptsDifference } from '#chain/block/verify-block.ts'
import { jsonBigint, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { decodeRlp } from '#chain/codec/rlp.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import { headerFromJson } from '#chain/header/header-json.ts'
import { decodeReceipt } from '#chain/transaction/receipt-rlp.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { Fault } from '#lib/fault.ts'
import type { BackfillBlock } from '#link/codec/state-sync.ts'

/** Yellow Paper §11.1. */
const OMMERS_MAX = 2
/** EIP-4844. */
const BLOB_TYPE = 3
/** About 5 ms of work. */
const SENDERS_PER_YIELD = 16

/** Calls a JSON-RPC method on an execution client. Returns undefined if no result is available now. */
export type CallClient = (method: string, params: readonly unknown[]) => Promise<unknown>

/**
 * Fetches a block and its receipts from an execution client, and verifies them.
 * @param yieldToApplier lets the thread apply a new block in the meantime
 * @throws Fault backfill/unavailable, backfill/unproven, backfill/rules-mismatch, chain/*
 */
export async function fetchVerifiedBlock(
  hash: BlockHash,
  { callClient, config }: { readonly callClient: CallClient; readonly config: Pick<ChainConfig, 'rulesAt'> },
  yieldToApplier: () => Promise<void>,
): Promise<Pick<Frame, 'block' | 'receipts'>> {
  const need = async (method: string, ...more: readonly unknown[]): Promise<unknown> => {
    const result = await callClient(method, [hash, ...more])
    if (result !== undefined && result !== null) return result
    throw new Fault(
      'backfill/unavailable',
      `${method} returned no result: the master or its execution client is unreachable, or the client does not have the block`,
    )
  }
  const json = await need('eth_getBlockByHash', true)
  const { number, timestamp } = checkedHeaderFromJson(json, hash)
  if (config.rulesAt(number, timestamp).set.hasUnprovenTransactions)
    throw new Fault(
      'chain/unknown-fork',
      'execution client reports transactions that no header root commits to',
    )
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
  return { block: { ...block, senders: await recoverSenders(block, yieldToApplier) }, receipts }
}

/**
 * Verifies a block from another replica, with the same root and signature checks as `fetchVerifiedBlock`.
 * @throws Fault backfill/unproven, chain/*
 */
export async function verifyReplicaBlock(
  hash: BlockHash,
  received: BackfillBlock,
  yieldToApplier: () => Promise<void>,
): Promise<Pick<Frame, 'block' | 'receipts'>> {
  const block = { ...blockFromRlp(decodeRlp(received.rlp)), senders: [] }
  if (block.header.hash !== hash)
    throw new Fault('backfill/unproven', 'another replica returned a different block')
  const receipts = received.receipts.map(decodeReceipt)
  rejectIfDifferent(blockDifference(block) ?? receiptsDifference(block, receipts))
  return { block: { ...block, senders: await recoverSenders(block, yieldToApplier) }, receipts }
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
  { transactions }: Block,
  yieldToApplier: () => Promise<void>,
): Promise<Address[]> {
  const senders: Address[] = []
  for (const [i, transaction] of transactions.entries()) {
    if (i % SENDERS_PER_YIELD === 0) await yieldToApplier()
    // Frontier rules accept every signature that a later fork does.
    const sender = recoverSender(transaction, 'frontier')
    if (sender === undefined)
      throw new Fault('backfill/unproven', `transaction ${i} has an invalid signature`)
    senders.push(sender)
  }
  return senders
}
