/**
 * Storage encoding of a block body: senders, transactions in their canonical encoding, ommers and
 * withdrawals. All other fields are derived from these.
 *
 * A block is *opaque* if the master had no trusted rules for it, or if it has parts of unknown layout. Its
 * body continues with an *annex* for each transaction, which has the extra data needed to serve it as the
 * node does (annex.ts), and with the RLP of any unknown elements after the withdrawals.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Block, Withdrawal } from '#ethereum/chain/block/frame.ts'
import { ByteReader, ByteWriter, getU32 } from './bytes.ts'

/** A body before its transactions and ommers are decoded. */
export interface Body {
  readonly senders: readonly Address[]
  /** Each transaction in its canonical encoding. */
  readonly transactions: readonly Uint8Array[]
  /** The RLP of each ommer header. */
  readonly ommers: readonly Uint8Array[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly extraElements?: readonly Uint8Array[]
  /** The encoded annex of each transaction. Only an opaque block has them (annex.ts). */
  readonly annexes?: readonly Uint8Array[]
}

/** Initial capacity for everything except transactions, which in most blocks means withdrawals. */
const INITIAL_BYTES = 256
const ADDRESS_BYTES = 20
/** The bytes that each transaction adds to its own encoding: its sender and its length prefix. */
const TRANSACTION_OVERHEAD_BYTES = ADDRESS_BYTES + 4

export function encodeBody(block: Block & Pick<Body, 'annexes'>): Uint8Array {
  const out = new ByteWriter(
    block.transactions.reduce((sum, { raw }) => sum + TRANSACTION_OVERHEAD_BYTES + raw.length, INITIAL_BYTES),
  )

  out.u32(block.transactions.length)
  for (const sender of block.senders) out.raw(sender)
  for (const transaction of block.transactions) out.sized(transaction.raw)

  out.u32(block.ommers.length)
  for (const ommer of block.ommers) out.sized(ommer.rlp)

  out.u8(block.withdrawals === undefined ? 0 : 1)
  if (block.withdrawals !== undefined) {
    out.u32(block.withdrawals.length)
    for (const withdrawal of block.withdrawals) writeWithdrawal(out, withdrawal)
  }

  if (block.annexes !== undefined) {
    for (const annex of block.annexes) out.sized(annex)
    for (const element of block.extraElements ?? []) out.sized(element)
  }

  return out.done()
}

/** Receives an array, the offset of a transaction's canonical bytes, and the offset of its 20-byte sender. */
export type TransactionVisitor = (bytes: Uint8Array, transactionAt: number, senderAt: number) => void

/**
 * Visits each transaction of an encoded body in place. It passes offsets, because creating a view would cost
 * more than reading a few fields.
 */
export function visitTransactions(bytes: Uint8Array, visit: TransactionVisitor): void {
  const count = getU32(bytes, 0)
  let at = 4 + ADDRESS_BYTES * count
  for (let i = 0; i < count; i++) {
    visit(bytes, at + 4, 4 + ADDRESS_BYTES * i)
    at += 4 + getU32(bytes, at)
  }
}

export function decodeBody(bytes: Uint8Array): Body {
  const from = new ByteReader(bytes)
  const count = from.u32()
  const senders = times(count, () => from.raw(20))
  const transactions = times(count, () => from.sized())
  const ommers = times(from.u32(), () => from.sized())

  const hasWithdrawals = from.u8() !== 0
  const body: Body = hasWithdrawals
    ? { senders, transactions, ommers, withdrawals: times(from.u32(), () => readWithdrawal(from)) }
    : { senders, transactions, ommers }
  if (from.ended) return body

  // Only the body of an opaque block continues.
  const annexes = times(count, () => from.sized())
  const extraElements: Uint8Array[] = []
  while (!from.ended) extraElements.push(from.sized())
  return { ...body, annexes, ...(extraElements.length > 0 && { extraElements }) }
}

function writeWithdrawal(out: ByteWriter, withdrawal: Withdrawal): void {
  out.u64(withdrawal.index)
  out.u64(withdrawal.validatorIndex)
  out.raw(withdrawal.address)
  out.u64(withdrawal.amount)
}

function readWithdrawal(from: ByteReader): Withdrawal {
  return { index: from.u64(), validatorIndex: from.u64(), address: from.raw(20), amount: from.u64() }
}

function times<T>(count: number, make: () => T): T[] {
  const out: T[] = []
  for (let i = 0; i < count; i++) out.push(make())
  return out
}
