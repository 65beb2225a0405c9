/**
 * Encodes the headers, blocks, transactions and receipts of a block that has an annex (store/codec/annex.ts). No rule
 * is consulted: what does not follow from the block's bytes comes from the client's JSON in its frame.
 */
import type { JsonObject } from '#chain/codec/json-fields.ts'
import type { Header } from '#chain/header/header.ts'
import { decodeAnyTransaction } from '#chain/transaction/transaction-rlp.ts'
import { assert } from '#lib/assert.ts'
import { toHex } from '#lib/bytes.ts'
import type { Json } from '#rpc/encode/encode.ts'
import { encodedJson } from '#rpc/encode/json-bytes.ts'
import {
  ownBlock,
  ownHeader,
  ownLog,
  ownReceipt,
  ownTransaction,
  withChanges,
} from '#rpc/encode/opaque-json.ts'
import type { StoredTransaction } from '#rpc/encode/transaction-bytes.ts'
import type { EncodedResult } from '#rpc/response.ts'
import { type BlockAnnex, decodeTransactionAnnex, withRawReceipt } from '#store/codec/annex.ts'
import type { RawBlock, StoredReceipt } from '#store/snapshot.ts'
import { isSystem } from '#chain/transaction/transaction.ts'
import type { Pace } from '#lib/pace.ts'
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
 * Forwards a call that needs the JSON of unknown parts, if the frame has none. That happens when a newer master knows
 * the block's rules.
 */
function requireClientJson({ changes }: BlockAnnex, hasUnknownParts: boolean): void {
  if (changes === undefined && hasUnknownParts)
    throw needsExecutionClient('the fields that a new fork has added')
}

export function opaqueHeaderJson({ header, annex }: AnnexedHeader): Json {
  requireClientJson(annex, header.hasUnknownFields === true)
  return withChanges(ownHeader(header), annex.changes?.header) as Json
}

export function encodedOpaqueBlock(
  block: RawBlock & AnnexedHeader,
  transactions: 'full' | 'hashes',
  { extraOf, pace }: { readonly extraOf: ExtraOf; readonly pace: Pace },
): EncodedResult {
  const { annex, header, hashes } = block
  requireClientJson(annex, header.hasUnknownFields === true || block.extraElements !== undefined)
  const fields = JSON.stringify({
    ...withChanges(ownBlock(block), annex.changes?.block),
    transactions: undefined,
  })
  return encodedJson((out) => {
    out.text(`${fields.slice(0, -1)},"transactions":[`)
    if (transactions === 'hashes') out.text(hashes.map((hash) => `"${toHex(hash)}"`).join())
    else
      for (const index of hashes.keys()) {
        pace()
        out.text(
          `${index > 0 ? ',' : ''}${opaqueTransactionText(block, transactionOf(block, index), extraOf)}`,
        )
      }
    out.text(']}')
  })
}

export function transactionOf(block: RawBlock, index: number): AnnexedTransaction {
  const [raw, hash, sender] = [block.transactions[index], block.hashes[index], block.senders[index]]
  assert(raw !== undefined && hash !== undefined && sender !== undefined, 'a block has the transaction')
  return { raw, hash, sender, index, annex: block.annexes?.[index] }
}

export function opaqueTransactionText(
  { header, annex }: AnnexedHeader,
  { raw, hash, sender, index, ...own }: AnnexedTransaction,
  extraOf: ExtraOf,
): string {
  requireClientJson(annex, annex.hasUnknownParts)
  const transaction = decodeAnyTransaction(raw, hash)
  const json = ownTransaction(
    { header, transaction, sender, index },
    isSystem(transaction) ? extraOf(index) : undefined,
  )
  return JSON.stringify(withChanges(json, decodeTransactionAnnex(own.annex).transaction))
}

export function opaqueReceiptText(
  { header, annex }: AnnexedHeader,
  { raw, hash, sender, index, ...own }: AnnexedTransaction,
  stored: StoredReceipt,
): string {
  requireClientJson(annex, annex.hasUnknownParts)
  const decoded = decodeTransactionAnnex(own.annex)
  const [transaction, receipt] = [decodeAnyTransaction(raw, hash), withRawReceipt(stored, decoded)]
  const json = withChanges(ownReceipt({ header, transaction, sender, index, receipt }), decoded.receipt)
  const logs = (json['logs'] as readonly JsonObject[]).map((log) =>
    withChanges(ownLog(log), annex.changes?.logs),
  )
  return JSON.stringify({ ...json, logs })
}
