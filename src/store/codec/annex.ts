/**
 * Storage encoding of annexes. A block is *opaque* if the master had no trusted rules for it, or if it has
 * parts of unknown layout. Its *annex* is the extra data that replicas need to serve it as the node does,
 * mainly the fields in which the node's JSON differs from Drover's. The block's annex follows the RLP in its
 * header's row, so it takes no space in an ordinary block. Each transaction has an annex too, which is stored
 * in the block's body. With sizes in bytes:
 *
 *     header row  = RLP ‖ without rules 1 ‖ JSON of the BlockAnnex
 *     transaction = JSON for the transaction ‖ newline ‖ JSON for its receipt
 */
import type { BlockJsonChanges, FieldChanges } from '#ethereum/chain/block/client-json.ts'
import type { BlockFrame } from '#ethereum/chain/block/frame.ts'
import { hasUnknownParts } from '#ethereum/chain/block/opaque.ts'
import { payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import { isOpaque } from '#ethereum/chain/transaction/transaction.ts'
import { concatBytes, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'

const NEWLINE = 10

/** The extra data of an opaque block. */
export interface BlockAnnex {
  readonly withoutRules: boolean
  readonly hasUnknownParts: boolean
  /** How the node's JSON for the block differs from Drover's. Absent if the frame had no `clientJson`. */
  readonly changes?: BlockJsonChanges
}

/** The extra data of one transaction in an opaque block, including how the node's JSON differs from Drover's. */
export interface TransactionAnnex {
  readonly transaction?: FieldChanges | undefined
  readonly receipt?: FieldChanges | undefined
  /** Set if the transaction has an unknown layout. */
  readonly isOpaque?: true | undefined
  /** The consensus bytes of a receipt of unknown layout (`Receipt.raw`). */
  readonly rawReceipt?: Hex | undefined
}

/** Returns the annex of a block, or undefined if it is not opaque. */
export function blockAnnexOf(frame: BlockFrame): BlockAnnex | undefined {
  const annex = { withoutRules: frame.withoutRules === true, hasUnknownParts: hasUnknownParts(frame) }
  if (!annex.withoutRules && !annex.hasUnknownParts) return undefined
  if (frame.clientJson === undefined) return annex

  // Leave out the changes to transactions and receipts, which go into the annex of each transaction.
  const { transactions: _transactions, receipts: _receipts, ...changes } = frame.clientJson
  return { ...annex, changes }
}

/** Encodes a header's row: its RLP, followed by the block's annex if it has one. */
export function encodeHeaderRow(rlp: Uint8Array, annex: BlockAnnex | undefined): Uint8Array {
  if (annex === undefined) return rlp
  return concatBytes(rlp, Uint8Array.of(Number(annex.withoutRules)), utf8(JSON.stringify(annex)))
}

/** Returns the length of the RLP in a header's row. The row's first bytes are enough. */
export function headerLengthIn(row: Uint8Array): number {
  return payloadTo(row, 0)
}

/** Decodes the annex in a header's row, or returns undefined if the row has none. */
export function blockAnnexIn(row: Uint8Array): BlockAnnex | undefined {
  const at = headerLengthIn(row)
  return at === row.length ? undefined : JSON.parse(fromUtf8(row.subarray(at + 1)))
}

/** Encodes the annex of each transaction of an opaque block. */
export function encodeTransactionAnnexes({ block, receipts, clientJson }: BlockFrame): Uint8Array[] {
  return block.transactions.map((transaction, i) => {
    const raw = receipts[i]?.raw
    const parts: TransactionAnnex[] = [
      { transaction: clientJson?.transactions[i], isOpaque: isOpaque(transaction) || undefined },
      { receipt: clientJson?.receipts[i], rawReceipt: raw && toHex(raw) },
    ]
    return utf8(parts.map((part) => JSON.stringify(part)).join('\n'))
  })
}

/** Decodes the annex of one transaction, or its first line. */
export function decodeTransactionAnnex(bytes: Uint8Array | undefined): TransactionAnnex {
  const lines = bytes === undefined ? [] : fromUtf8(bytes).split('\n')
  return Object.assign({}, ...lines.map((line) => JSON.parse(line)))
}

/**
 * Returns the first line of a transaction's annex, which does not concern its receipt. This line is the same
 * for most transactions of a block.
 */
export function firstAnnexLine(bytes: Uint8Array): Uint8Array {
  return bytes.subarray(0, bytes.indexOf(NEWLINE))
}

/** Restores the consensus bytes of a stored receipt, if it has an unknown layout. */
export function withRawReceipt<T extends object>(receipt: T, { rawReceipt }: TransactionAnnex): T {
  return rawReceipt === undefined ? receipt : { ...receipt, raw: fromHex(rawReceipt) }
}
