/**
 * Fast path that encodes blocks directly as JSON bytes. It must produce the same fields in the same order as
 * the reference encoder, `blockJson` in encode.ts.
 */
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { headerJson, withdrawalJson } from './encode.ts'
import type { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { encodedJson, JSON_TEXT, type JsonBytes, memberNames } from './json-bytes.ts'
import { type TransactionContext, createTransactionContext, writeTransaction } from './transaction-bytes.ts'

/** A block with only the hashes of its transactions. */
export interface BlockWithHashes {
  readonly header: Header
  /**
   * The transaction hashes. An element may hold several in a row, because creating a subarray for each hash
   * costs as much as encoding it.
   */
  readonly hashes: readonly Uint8Array[]
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly size: number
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
  const { header, hashes, ommers, size, withdrawals } = block
  return encodedJson((out) => {
    // Write the header without its closing brace, and later the uncles and withdrawals without an opening
    // one, so that they form one object.
    out.text(JSON.stringify(headerJson(header)).slice(0, -1))
    out.put(N.size).integer(size).put(N.transactions).put(JSON_TEXT.openList)
    if ('transactions' in block) writeTransactions(out, block, pace)
    else writeHashes(out, hashes)

    const tail = {
      uncles: ommers.map(({ hash }) => hash),
      ...(withdrawals && { withdrawals: withdrawals.map(withdrawalJson) }),
    }
    out.text(`],${JSON.stringify(tail).slice(1)}`)
  })
}
const N = memberNames('size', 'transactions')
const HASH_BYTES = 32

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
