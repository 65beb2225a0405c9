/** The JSON in which an honest simulated node returns a block, its transactions and its receipts. */
import { blockSize } from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { isOpaque, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { blockJson } from '#ethereum/rpc/encode/block-bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { receiptJson } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { transactionJson } from '#ethereum/rpc/encode/transaction-bytes.ts'
import { NEW_FIELD, NEW_TYPE } from './fork.ts'

export interface BlockJson {
  /** The results of eth_getBlockByHash, with full transactions and with hashes only. */
  readonly full: string
  readonly hashes: string
  readonly transactions: readonly JsonObject[]
  readonly receipts: readonly JsonObject[]
}

export function jsonOf(block: Block, receipts: readonly Receipt[]): BlockJson {
  const { header, senders } = block
  const hashes = {
    ...(blockJson({ ...block, size: blockSize(block) }, 'hashes') as JsonObject),
    ...(header.hasUnknownFields && { epoch: quantityText(NEW_FIELD) }),
  }
  const transactions = block.transactions.map((transaction, i) => ({
    ...transactionJson(transaction, senders[i] as Uint8Array, header, i),
    ...(isOpaque(transaction) && { type: quantityText(NEW_TYPE), calls: [{ value: '0x1' }] }),
  }))
  return {
    full: JSON.stringify({ ...hashes, transactions }),
    hashes: JSON.stringify(hashes),
    transactions,
    receipts: receipts.map(
      (receipt, index) =>
        receiptJson({
          header,
          transaction: block.transactions[index] as Transaction,
          sender: senders[index] as Uint8Array,
          index,
          receipt: {
            ...receipt,
            gasUsed: gasOf(receipts, index),
            firstLogIndex: receipts.slice(0, index).reduce((sum, { logs }) => sum + logs.length, 0),
          },
          blobGasPrice: 1n,
        }) as JsonObject,
    ),
  }
}

export function gasOf(receipts: readonly Receipt[], i: number): bigint {
  return (receipts[i]?.cumulativeGasUsed ?? 0n) - (receipts[i - 1]?.cumulativeGasUsed ?? 0n)
}
