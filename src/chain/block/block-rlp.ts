/**
 * Encodes and decodes blocks as RLP: [header, transactions, ommers, withdrawals?], as in eth/68 and chain
 * files.
 */
import { Fault } from '#lib/fault.ts'
import type { Block, Withdrawal } from './frame.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { withdrawalRlp } from './roots.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#chain/codec/rlp.ts'
import { rlpBigint, rlpFixed, rlpList } from '#chain/codec/rlp-fields.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'

/** A block without the senders of its transactions. */
export type SenderlessBlock = Omit<Block, 'senders'>

/** A block of which only the header is decoded. Unlike a `Block`, it is cheap to send to another thread. */
export interface RawBlock {
  readonly header: Header
  /** The whole block. */
  readonly rlp: Uint8Array
}

/**
 * Decodes a block from its RLP item. Senders are not recovered.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function blockFromRlp(item: RlpItem): SenderlessBlock {
  const [header, transactions, ommers, withdrawals, ...rest] = rlpList(item, 'a block')
  if (rest.length > 0) throw new Fault('chain/malformed', 'block RLP must have at most four elements')
  return {
    header: headerFromRlp(encodeRlp(rlpList(header, 'a header'))),
    transactions: rlpList(transactions, 'transactions').map(transactionFromItem),
    ommers: rlpList(ommers, 'ommers').map((ommer) => headerFromRlp(encodeRlp(ommer))),
    ...(withdrawals && { withdrawals: rlpList(withdrawals, 'withdrawals').map(withdrawalFromItem) }),
  }
}

/**
 * Returns the RLP items of a block's transactions.
 *
 * @throws Fault chain/malformed
 */
export function transactionItemsOf(block: RlpItem): readonly RlpItem[] {
  return rlpList(rlpList(block, 'a block')[1], 'transactions')
}

/**
 * Decodes a transaction of a block. There, a legacy transaction is an RLP list and a typed transaction is a byte
 * string. No other form is accepted.
 *
 * @throws Fault chain/*
 */
export function transactionFromItem(item: RlpItem): Transaction {
  if (!(item instanceof Uint8Array)) return decodeTransaction(encodeRlp(item))
  const transaction = decodeTransaction(item)
  if (transaction.type === 0)
    throw new Fault('chain/malformed', 'legacy transaction must be an RLP list, not a byte string')
  return transaction
}

function withdrawalFromItem(item: RlpItem): Withdrawal {
  const list = rlpList(item, 'a withdrawal')
  if (list.length !== 4) throw new Fault('chain/malformed', 'withdrawal must have four fields')
  return {
    index: rlpBigint(list[0], 'index', 8),
    validatorIndex: rlpBigint(list[1], 'validatorIndex', 8),
    address: rlpFixed(list[2], 20, 'address'),
    amount: rlpBigint(list[3], 'amount', 8),
  }
}

/** Encodes a block as RLP. The withdrawals list is included only if the block has one. */
export function encodeBlock(block: SenderlessBlock): Uint8Array {
  const transactions = block.transactions.map(({ type, raw }): RlpItem => (type === 0 ? decodeRlp(raw) : raw))
  const parts: RlpItem[] = [
    decodeRlp(block.header.rlp),
    transactions,
    block.ommers.map(({ rlp }) => decodeRlp(rlp)),
  ]
  if (block.withdrawals !== undefined) parts.push(block.withdrawals.map(withdrawalRlp))
  return encodeRlp(parts)
}

/**
 * Computes the length of the block's RLP in bytes without encoding it, for the `size` field of JSON-RPC
 * blocks.
 */
export function blockSize({ header, transactions, ommers, withdrawals }: SenderlessBlock): number {
  const list = (length: number): number =>
    length + (length < 56 ? 1 : length < 0x100 ? 2 : length < 0x10000 ? 3 : length < 0x1000000 ? 4 : 5)
  const text = ({ length }: Uint8Array): number => list(length)
  const sum = (lengths: readonly number[]): number => lengths.reduce((total, length) => total + length, 0)
  const body = sum(transactions.map(({ type, raw }) => (type === 0 ? raw.length : text(raw))))
  const credits =
    withdrawals === undefined ? 0 : list(sum(withdrawals.map((w) => encodeRlp(withdrawalRlp(w)).length)))
  return list(header.rlp.length + list(body) + list(sum(ommers.map(({ rlp }) => rlp.length))) + credits)
}
