/**
 * Encodes and decodes blocks as RLP: [header, transactions, ommers, withdrawals?], as in eth/68 and chain
 * files.
 */
import { Fault, unlessFault } from '#base/lib/fault.ts'
import type { Block, Withdrawal } from './frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromRlp, knownHeaderFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { isUntyped } from './envelope.ts'
import { withdrawalRlp } from './roots.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpFixed, rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeAnyTransaction, decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'

/** A block without the senders of its transactions. */
export type SenderlessBlock = Omit<Block, 'senders'>

/** A block of which only the header is decoded. Unlike a `Block`, it is cheap to send to another thread. */
export interface RawBlock {
  readonly header: Header
  /** The RLP of the whole block. */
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
    header: knownHeaderFromRlp(encodeRlp(rlpList(header, 'a header'))),
    transactions: rlpList(transactions, 'transactions').map(transactionFromItem),
    ommers: rlpList(ommers, 'ommers').map((ommer) => headerFromRlp(encodeRlp(ommer))),
    ...(withdrawals && { withdrawals: rlpList(withdrawals, 'withdrawals').map(withdrawalFromItem) }),
  }
}

/**
 * Decodes a block like {@link blockFromRlp}, but also accepts header fields, transaction types and body
 * elements that this release does not know. It keeps their bytes without interpreting them.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function anyBlockFromRlp(item: RlpItem): SenderlessBlock {
  const [header, transactions, ommers, ...rest] = rlpList(item, 'a block')
  // The fourth element counts as withdrawals only if it decodes as such. All other elements stay opaque.
  const withdrawals = rest[0] && unlessFault(() => rlpList(rest[0], 'withdrawals').map(withdrawalFromItem))
  const extra = rest.slice(withdrawals === undefined ? 0 : 1)

  return {
    header: headerFromRlp(encodeRlp(rlpList(header, 'a header'))),
    transactions: rlpList(transactions, 'transactions').map((one) => {
      if (!(one instanceof Uint8Array)) return decodeAnyTransaction(encodeRlp(one))
      if (one.length > 0 && !isUntyped(one)) return decodeAnyTransaction(one)
      throw new Fault('chain/malformed', 'a transaction must be an RLP list, or begin with a type byte')
    }),
    ommers: rlpList(ommers, 'ommers').map((ommer) => headerFromRlp(encodeRlp(ommer))),
    ...(withdrawals && { withdrawals }),
    ...(extra.length > 0 && { extraElements: extra.map((element) => encodeRlp(element)) }),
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
  const transactions = block.transactions.map(({ raw }): RlpItem => (isUntyped(raw) ? decodeRlp(raw) : raw))
  const parts: RlpItem[] = [
    decodeRlp(block.header.rlp),
    transactions,
    block.ommers.map(({ rlp }) => decodeRlp(rlp)),
  ]
  if (block.withdrawals !== undefined) parts.push(block.withdrawals.map(withdrawalRlp))

  return encodeRlp([...parts, ...(block.extraElements ?? []).map((element) => decodeRlp(element))])
}

/**
 * Computes the length of the block's RLP in bytes without encoding it, for the `size` field of JSON-RPC
 * blocks.
 */
export function blockSize(block: SenderlessBlock): number {
  const { header, transactions, ommers, withdrawals, extraElements = [] } = block

  const transactionBytes = sum(transactions.map(({ raw }) => embeddedLength(raw)))
  const ommerBytes = sum(ommers.map(({ rlp }) => rlp.length))
  const withdrawalListBytes =
    withdrawals === undefined
      ? 0
      : withPrefix(sum(withdrawals.map((w) => encodeRlp(withdrawalRlp(w)).length)))
  const extraBytes = sum(extraElements.map(({ length }) => length))

  return withPrefix(
    header.rlp.length +
      withPrefix(transactionBytes) +
      withPrefix(ommerBytes) +
      withdrawalListBytes +
      extraBytes,
  )
}

/** Returns the length of a transaction within a block's RLP, where a typed one is wrapped in a byte string. */
function embeddedLength(raw: Uint8Array): number {
  return isUntyped(raw) || isOwnRlp(raw) ? raw.length : withPrefix(raw.length)
}

/** Returns the length of an RLP list or byte string whose payload has `length` bytes. */
function withPrefix(length: number): number {
  if (length < 56) return length + 1
  if (length < 0x100) return length + 2
  if (length < 0x10000) return length + 3
  if (length < 0x1000000) return length + 4
  return length + 5
}

function sum(lengths: readonly number[]): number {
  return lengths.reduce((total, length) => total + length, 0)
}

/** Returns whether a byte string is its own RLP, without a prefix, as a bare type byte is. */
export function isOwnRlp(bytes: Uint8Array): boolean {
  return bytes.length === 1 && (bytes[0] as number) < 0x80
}
