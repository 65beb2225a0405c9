/**
 * A *flat* block has its transactions, senders and receipts as a few arrays of bytes, in place of objects for each. It
 * takes a fraction of the memory, and is cheap to send to another thread and to encode as a frame.
 */
import { type ByteList, concatAll, itemsOf, toByteList } from '#base/lib/byte-list.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { decodeAnyReceipt, encodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeAnyTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { type ClientJson, parseClientJson } from './client-json.ts'
import type { Block, BlockFrame, Frame } from './frame.ts'

export interface FlatTransactions {
  readonly transactions: ByteList
  /** 32 bytes for each transaction. */
  readonly hashes: Uint8Array
}

/** A body without its senders. */
export type FlatBody = Pick<Block, 'header' | 'ommers' | 'withdrawals' | 'extraElements'> & FlatTransactions

export interface FlatBlock extends FlatBody {
  /** 20 bytes for each transaction. */
  readonly senders: Uint8Array
  /** As `Frame.senders`. */
  readonly areSendersClaimed: boolean
  /** In their consensus form. */
  readonly receipts: ByteList
  readonly logCount: number
  readonly withoutRules?: true
  /** `Frame.clientJson` as JSON text. */
  readonly clientJson?: Uint8Array
}

/** Flattens the block and the receipts of a frame. */
export function flattenBlock(frame: BlockFrame & Pick<Frame, 'senders' | 'encodedReceipts'>): FlatBlock {
  const { block, receipts, clientJson } = frame
  return {
    ...flattenBody(block),
    senders: concatAll(block.senders),
    areSendersClaimed: frame.senders === 'claimed',
    receipts: toByteList(frame.encodedReceipts ?? receipts.map(encodeReceipt)),
    logCount: receipts.reduce((sum, { logs }) => sum + logs.length, 0),
    ...(frame.withoutRules && { withoutRules: true }),
    ...(clientJson && { clientJson: utf8(JSON.stringify(clientJson)) }),
  }
}

/** Flattens a body. */
export function flattenBody(body: Omit<Block, 'senders'>): FlatBody {
  return {
    ...outerParts(body),
    transactions: toByteList(body.transactions.map(({ raw }) => raw)),
    hashes: concatAll(body.transactions.map(({ hash }) => hash)),
  }
}

/** Decodes a flat block and its receipts. Like the functions below, it verifies nothing. */
export function frameOfFlat(flat: FlatBlock): BlockFrame & Pick<Frame, 'senders'> {
  const clientJson = clientJsonOfFlat(flat)
  return {
    block: blockOfFlat(flat),
    receipts: itemsOf(flat.receipts).map(decodeAnyReceipt),
    senders: flat.areSendersClaimed ? 'claimed' : 'recovered',
    ...(flat.withoutRules && { withoutRules: true }),
    ...(clientJson && { clientJson }),
  }
}

/** Decodes a flat block without its receipts. */
export function blockOfFlat(flat: FlatBlock): Block {
  const transactions = transactionsOfFlat(flat)
  const senders = transactions.map((_, i) => flat.senders.slice(20 * i, 20 * i + 20))
  return { ...outerParts(flat), transactions, senders }
}

/** Decodes flat transactions. */
export function transactionsOfFlat({ transactions, hashes }: FlatTransactions): Transaction[] {
  return itemsOf(transactions).map((raw, i) => decodeAnyTransaction(raw, hashes.slice(32 * i, 32 * i + 32)))
}

/** Parses the `clientJson` of a flat block. */
export function clientJsonOfFlat({ clientJson, transactions }: FlatBlock): ClientJson | undefined {
  return clientJson && parseClientJson(fromUtf8(clientJson), transactions.lengths.length)
}

/** Returns the parts of a body that are the same in both forms. */
function outerParts({ header, ommers, withdrawals, extraElements }: Omit<FlatBody, keyof FlatTransactions>) {
  return { header, ommers, ...(withdrawals && { withdrawals }), ...(extraElements && { extraElements }) }
}
