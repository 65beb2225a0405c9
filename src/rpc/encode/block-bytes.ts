/**
 * Fast path that encodes blocks directly as JSON bytes. It must produce the same fields in the same order as
 * the reference encoder, `blockJson` in encode.ts.
 */
import type { Withdrawal } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { toHex } from '#lib/bytes.ts'
import { type Pace, unpaced } from '#lib/pace.ts'
import { headerJson, quantityText, withdrawalJson } from './encode.ts'
import type { EncodedResult } from '#rpc/response.ts'
import { encodedJson, JSON_TEXT, type JsonBytes } from './json-bytes.ts'
import { type TransactionContext, createTransactionContext, writeTransaction } from './transaction-bytes.ts'

/** A block whose transactions are still in their canonical encoding. */
export interface RawBlockData {
  readonly header: Header
  /** `hashes`, `transactions` and `senders` have the same length and order. */
  readonly hashes: readonly Uint8Array[]
  readonly transactions: readonly Uint8Array[]
  readonly senders: readonly Uint8Array[]
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly size: number
  readonly extraOf?: TransactionContext['extraOf']
}

/**
 * Encodes a block as the result of `eth_getBlockBy*`, with full transactions or their hashes.
 *
 * @param pace called before each full transaction; it may throw to stop the encoding
 */
export function encodedBlock(
  block: RawBlockData,
  transactions: 'full' | 'hashes',
  pace: Pace = unpaced,
): EncodedResult {
  return encodedJson((out) => writeBlock(out, block, { transactions, pace }))
}

function writeBlock(
  out: JsonBytes,
  block: RawBlockData,
  { transactions, pace }: { readonly transactions: 'full' | 'hashes'; readonly pace: Pace },
): void {
  const { header, hashes, ommers, size, withdrawals } = block
  const head = JSON.stringify({ ...headerJson(header), size: quantityText(size) })
  out.text(`${head.slice(0, -1)},"transactions":[`)
  if (transactions === 'full') writeTransactions(out, block, pace)
  else out.text(hashes.map((hash) => `"${toHex(hash)}"`).join())
  const tail = {
    uncles: ommers.map(({ hash }) => hash),
    ...(withdrawals && { withdrawals: withdrawals.map(withdrawalJson) }),
  }
  out.text(`],${JSON.stringify(tail).slice(1)}`)
}

function writeTransactions(
  out: JsonBytes,
  { header, hashes, transactions, senders, extraOf }: RawBlockData,
  pace: Pace,
): void {
  const context = createTransactionContext(header, extraOf)
  for (let index = 0; index < transactions.length; index++) {
    pace()
    if (index > 0) out.put(JSON_TEXT.comma)
    const [raw, hash, sender] = [transactions[index], hashes[index], senders[index]] as [
      Uint8Array,
      Uint8Array,
      Uint8Array,
    ]
    writeTransaction(out, context, { raw, hash, sender, index })
  }
}
