/** Encodes blocks as JSON in the format of geth 1.17. */
import type { Block } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { type BlockData, blockFields, type Json } from './encode.ts'
import type { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { encodedJson, JSON_TEXT, type JsonBytes } from './json-bytes.ts'
import {
  type TransactionContext,
  createTransactionContext,
  transactionJson,
  writeTransaction,
} from './transaction-bytes.ts'

const TRANSACTIONS_START = '"transactions":['
const HASH_BYTES = 32

/** A block with only the hashes of its transactions. */
export interface BlockWithHashes extends BlockData {
  /**
   * The transaction hashes. An element may hold several in a row, because creating a subarray for each hash
   * costs as much as encoding it.
   */
  readonly hashes: readonly Uint8Array[]
}

/** A block whose transactions are still in their canonical encoding. */
export interface RawBlockData extends BlockWithHashes {
  /** `hashes`, `transactions` and `senders` have the same length and order. */
  readonly transactions: readonly Uint8Array[]
  readonly senders: readonly Uint8Array[]
  /** Returns the chain-specific fields of a transaction's receipt, which system transactions need. */
  readonly extraOf?: TransactionContext['extraOf']
  readonly dialect?: TransactionContext['dialect']
}

/**
 * Encodes a block as the result of `eth_getBlockBy*`, with full transactions if it has them.
 *
 * @param pace called before each full transaction; it may throw to stop the encoding
 */
export function encodedBlock(block: BlockWithHashes | RawBlockData, pace: Pace = unpaced): EncodedResult {
  const fields = JSON.stringify(blockFields(block))
  const transactionsAt = fields.indexOf(TRANSACTIONS_START) + TRANSACTIONS_START.length
  return encodedJson((out) => {
    out.text(fields.slice(0, transactionsAt))
    if ('transactions' in block) writeTransactions(out, block, pace)
    else writeHashes(out, block.hashes)
    out.text(fields.slice(transactionsAt))
  })
}

/** Returns the fields of a decoded block, with full transactions or their hashes. */
export function blockJson(block: Block & BlockData, form: 'full' | 'hashes'): Record<string, Json> {
  const { header, senders } = block
  const transactions = block.transactions.map((transaction, i) =>
    form === 'full'
      ? transactionJson(transaction, senders[i] as Uint8Array, header, i)
      : toHex(transaction.hash),
  )
  return Object.assign(blockFields(block), { transactions })
}

/** Writes hashes as the elements of a JSON array. */
export function writeHashes(out: JsonBytes, hashes: readonly Uint8Array[]): void {
  let count = 0
  for (const bytes of hashes)
    for (let at = 0; at < bytes.length; at += HASH_BYTES) {
      if (count++ > 0) out.put(JSON_TEXT.comma)
      out.hex(bytes, at, at + HASH_BYTES)
    }
}

function writeTransactions(
  out: JsonBytes,
  { header, hashes, transactions, senders, extraOf, dialect }: RawBlockData,
  pace: Pace,
): void {
  const context = createTransactionContext(header, extraOf, dialect)
  for (let index = 0; index < transactions.length; index++) {
    pace()
    if (index > 0) out.put(JSON_TEXT.comma)

    const raw = transactions[index] as Uint8Array
    const hash = hashes[index] as Uint8Array
    const sender = senders[index] as Uint8Array
    writeTransaction(out, context, { raw, hash, sender, index })
  }
}
