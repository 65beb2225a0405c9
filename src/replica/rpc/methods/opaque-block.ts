/**
 * Encodes the headers, blocks, transactions and receipts of an *opaque* block: one without trusted rules, or
 * with parts of unknown layout.
 *
 * No fork rules are used. The JSON is derived from the block's bytes, and then corrected with the *annex* of
 * the block or transaction, which is a stored record of how the node's JSON differs (store/codec/annex.ts).
 */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { decodeAnyTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { encodedJson, JSON_TEXT, type JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import {
  addedMembers,
  ownBlock,
  ownHeader,
  ownLog,
  ownReceipt,
  ownTransaction,
  withChanges,
} from '#ethereum/rpc/encode/opaque-json.ts'
import { type BlockWithHashes, writeHashes } from '#ethereum/rpc/encode/block-bytes.ts'
import { type ReceiptContext, writeReceipt } from '#ethereum/rpc/encode/receipt-bytes.ts'
import {
  createTransactionContext,
  type StoredTransaction,
  type TransactionContext,
  writeTransaction,
} from '#ethereum/rpc/encode/transaction-bytes.ts'
import type { EncodedResult } from '#ethereum/rpc/server/response.ts'
import {
  type BlockAnnex,
  decodeTransactionAnnex,
  firstAnnexLine,
  type TransactionAnnex,
  withRawReceipt,
} from '#store/codec/annex.ts'
import type { BlockSummary, RawBlock, StoredReceipt } from '#store/store-view.ts'
import { isSystem } from '#ethereum/chain/transaction/transaction.ts'
import type { Pace } from '#base/lib/pace.ts'
import { needsExecutionClient } from '#replica/rpc/view/rpc-context.ts'

export interface AnnexedHeader {
  readonly header: Header
  readonly annex: BlockAnnex
}

export interface AnnexedTransaction extends StoredTransaction {
  readonly annex: Uint8Array | undefined
}

type ExtraOf = (index: number) => StoredReceipt['extra']

/**
 * Forwards a call for a block with parts whose layout this release does not know, if the annex lacks the
 * node's JSON for them. That happens if the master runs a newer release, which knows the block's rules and so
 * has not recorded that JSON.
 */
function requireClientJson({ changes }: BlockAnnex, hasUnknownParts: boolean): void {
  if (changes === undefined && hasUnknownParts)
    throw needsExecutionClient('the fields that a new fork has added')
}

export function opaqueHeaderJson({ header, annex }: AnnexedHeader): Json {
  requireClientJson(annex, header.hasUnknownFields === true)
  return withChanges(ownHeader(header), annex.changes?.header) as Json
}

/**
 * Forwards a call whose response lists a block's transactions, if the node lists more transactions than the
 * block's roots commit to, such as Polygon's older state syncs.
 *
 * @throws ForwardRequired
 */
export function requireCommitted(annex: BlockAnnex | undefined): void {
  if (annex?.changes?.uncommitted) throw needsExecutionClient('the transactions that no root commits to')
}

/**
 * Forwards a call whose response has a block's withdrawals, if they could not be proven.
 *
 * @throws ForwardRequired
 */
export function requireWithdrawals(annex: BlockAnnex | undefined): void {
  if (annex?.changes?.lacksWithdrawals) throw needsExecutionClient('the withdrawals of blocks')
}

/** Encodes a block with its full transactions if `block` has them, and otherwise with their hashes. */
export function encodedOpaqueBlock(
  block: (RawBlock | (BlockSummary & BlockWithHashes)) & AnnexedHeader,
  { extraOf, pace }: { readonly extraOf: ExtraOf; readonly pace: Pace },
): EncodedResult {
  const { annex, header, hashes } = block
  requireClientJson(annex, header.hasUnknownFields === true || block.extraElements !== undefined)
  requireCommitted(annex)
  requireWithdrawals(annex)

  const fields = JSON.stringify({
    ...withChanges(ownBlock(block), annex.changes?.block),
    transactions: undefined,
  })
  const write = opaqueTransactionWriter(createTransactionContext(header, extraOf), annex)

  return encodedJson((out) => {
    out.text(`${fields.slice(0, -1)},"transactions":[`)
    if (!('transactions' in block)) writeHashes(out, hashes)
    else
      for (const index of hashes.keys()) {
        pace()
        if (index > 0) out.put(JSON_TEXT.comma)
        write(out, transactionOf(block, index))
      }
    out.text(']}')
  })
}

export function transactionOf(block: RawBlock, index: number): AnnexedTransaction {
  const raw = block.transactions[index]
  const hash = block.hashes[index]
  const sender = block.senders[index]
  assert(raw !== undefined && hash !== undefined && sender !== undefined, 'a block has the transaction')
  return { raw, hash, sender, index, annex: block.annexes?.[index] }
}

/**
 * Creates a writer for a block's transactions. A signed transaction to which the node only adds fields takes
 * the fast path, which does not decode it.
 */
export function opaqueTransactionWriter(
  context: TransactionContext,
  annex: BlockAnnex,
): (out: JsonBytes, transaction: AnnexedTransaction) => void {
  let last: { line: Uint8Array; decoded: TransactionAnnex; added: string | undefined } | undefined
  return (out, { raw, hash, sender, index, annex: bytes }) => {
    requireClientJson(annex, annex.hasUnknownParts)
    assert(bytes !== undefined, 'each transaction of an opaque block has an annex')

    // The first line of a transaction's annex has the differences in the transaction's own JSON, and is the
    // same for most of a block. Decode it only if it differs from the previous transaction's.
    const line = firstAnnexLine(bytes)
    if (last === undefined || !equalBytes(last.line, line)) {
      const decoded = decodeTransactionAnnex(line)
      last = { line, decoded, added: addedMembers(decoded.transaction) }
    }

    const { decoded, added } = last
    if (added !== undefined && isSigned(raw, decoded))
      return writeTransaction(out, context, { raw, hash, sender, index, added })

    const transaction = decodeAnyTransaction(raw, hash)
    const json = ownTransaction(
      { header: context.header, transaction, sender, index },
      isSystem(transaction) ? context.extraOf?.(index) : undefined,
    )
    out.text(JSON.stringify(withChanges(json, decoded.transaction)))
  }
}

/**
 * Writes a receipt. If it has Ethereum's layout and the node only adds fields, it takes the fast path, which
 * does not decode the transaction.
 */
export function writeOpaqueReceipt(
  out: JsonBytes,
  { header, receiptContext, annex }: AnnexedHeader & { readonly receiptContext: ReceiptContext },
  { raw, hash, sender, index, annex: bytes, stored }: AnnexedTransaction & { readonly stored: StoredReceipt },
): void {
  requireClientJson(annex, annex.hasUnknownParts)
  const decoded = decodeTransactionAnnex(bytes)

  // The fast path needs a receipt in Ethereum's layout. The annex has a `rawReceipt` for any other. `added`
  // is the JSON of the fields that the node adds, or undefined if the node's JSON differs in another way.
  const isPlain = decoded.rawReceipt === undefined && stored.gasUsed >= 0n && !systemTypeOf(stored.type)
  const added = isPlain && isSigned(raw, decoded) ? addedMembers(decoded.receipt) : undefined
  if (added !== undefined) {
    const source = { raw, hash, sender, index, receipt: stored, blobGasPrice: undefined, added }
    return writeReceipt(out, receiptContext, source)
  }

  const transaction = decodeAnyTransaction(raw, hash)
  const receipt = withRawReceipt(stored, decoded)
  const own = ownReceipt({ header, transaction, sender, index, receipt })
  const json = withChanges(own, decoded.receipt)
  const logs = (json['logs'] as readonly JsonObject[]).map((log, i) =>
    withChanges(ownLog(log), annex.changes?.eachLog?.[stored.firstLogIndex + i] ?? annex.changes?.logs),
  )
  out.text(JSON.stringify({ ...json, logs }))
}

/** Returns true for an ordinary transaction: one of a known layout that is not a system transaction. */
function isSigned(raw: Uint8Array, { isOpaque }: TransactionAnnex): boolean {
  return isOpaque === undefined && systemTypeOf(raw[0] as number) === undefined
}
