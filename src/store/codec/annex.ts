/**
 * Storage encoding of what only an opaque block has: one that is without rules, or has parts of unknown layout. The
 * block's annex follows the RLP in its header's row, so a block with rules pays nothing for it. The annex of a
 * transaction is compressed with its group.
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

export interface BlockAnnex {
  readonly withoutRules: boolean
  readonly hasUnknownParts: boolean
  /** Absent if the frame had no `clientJson`. */
  readonly changes?: BlockJsonChanges
}

export interface TransactionAnnex {
  readonly transaction?: FieldChanges | undefined
  readonly receipt?: FieldChanges | undefined
  /** The transaction has an unknown layout. */
  readonly isOpaque?: true | undefined
  /** See `Receipt.raw`. */
  readonly rawReceipt?: Hex | undefined
}

/** Returns the annex of a block, or undefined if it is not opaque. */
export function blockAnnexOf(frame: BlockFrame): BlockAnnex | undefined {
  const annex = { withoutRules: frame.withoutRules === true, hasUnknownParts: hasUnknownParts(frame) }
  if (!annex.withoutRules && !annex.hasUnknownParts) return undefined
  if (frame.clientJson === undefined) return annex
  const { transactions: _transactions, receipts: _receipts, ...changes } = frame.clientJson
  return { ...annex, changes }
}

export function encodeHeaderRow(rlp: Uint8Array, annex: BlockAnnex | undefined): Uint8Array {
  if (annex === undefined) return rlp
  return concatBytes(rlp, Uint8Array.of(Number(annex.withoutRules)), utf8(JSON.stringify(annex)))
}

/** Returns the length of the RLP in a header's row. The row's first bytes are enough. */
export function headerLengthIn(row: Uint8Array): number {
  return payloadTo(row, 0)
}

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

/** Returns the part of a transaction's annex that does not concern its receipt. Most of a block's are the same. */
export function firstAnnexLine(bytes: Uint8Array): Uint8Array {
  return bytes.subarray(0, bytes.indexOf(NEWLINE))
}
const NEWLINE = 10

/** Restores the consensus bytes of a stored receipt, if it has an unknown layout. */
export function withRawReceipt<T extends object>(receipt: T, { rawReceipt }: TransactionAnnex): T {
  return rawReceipt === undefined ? receipt : { ...receipt, raw: fromHex(rawReceipt) }
}
