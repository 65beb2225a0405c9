/**
 * The steps of proving a block without rules that take CPU time: parsing, decoding, hashing, recovering senders, and
 * comparing the node's JSON with Drover's. Each is a pure function of bytes, so it can run on any thread.
 * fetch-opaque-block.ts calls them.
 */
import { blockFromJson, receiptFromJson } from '#ethereum/chain/block/block-json.ts'
import type { Address, BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { anyBlockFromRlp, blockSize, type SenderlessBlock } from '#ethereum/chain/block/block-rlp.ts'
import {
  type BlockJsonChanges,
  type EncodedChanges,
  encodeChanges,
  type FieldChanges,
} from '#ethereum/chain/block/client-json.ts'
import { compareField } from '#ethereum/chain/block/difference.ts'
import {
  type FlatBody,
  type FlatTransactions,
  flattenBody,
  transactionsOfFlat,
} from '#ethereum/chain/block/flat-block.ts'
import { hasUnknownParts, opaqueBodyDifference, rootOfUnknownList } from '#ethereum/chain/block/opaque.ts'
import { encodedReceiptsRoot } from '#ethereum/chain/block/roots.ts'
import {
  type JsonObject,
  jsonBytes,
  jsonFixed,
  jsonList,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import {
  bloomIn,
  decodeAnyReceipt,
  decodeReceipt,
  encodeReceipt,
} from '#ethereum/chain/transaction/receipt-rlp.ts'
import { contractAddressOf, recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { hasMessage, systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { type ByteList, concatAll, itemsOf, toByteList } from '#base/lib/byte-list.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import {
  changesFrom,
  type OpaqueReceiptData,
  ownBlock,
  ownHeader,
  ownLogs,
  ownReceiptWithoutLogs,
  ownTransaction,
} from '#ethereum/rpc/encode/opaque-json.ts'
import { checkIsOfBlock, HASH_FIELDS, itemsOfBlock, type ListName, otherHashesIn } from './listed-hashes.ts'
import { type JsonSlice, parseResult, parseSlice } from './unparsed-response.ts'

/** The most contradicting fields that are reported for one block. */
export const IGNORED_MAX = 100
const NO_SENDER = new Uint8Array(20)

/** The tasks. Each throws Fault chain/* if its input is malformed or does not prove. */
export const OPAQUE_TASKS = {
  proveBody,
  compareBatch,

  /** Decodes some of the hex strings of `debug_getRawReceipts`. */
  decodeRawReceipts(slice: JsonSlice): EncodedReceipts {
    const encoded = parseSlice(slice).map((hex) => jsonBytes(hex, 'a raw receipt'))
    // Try the strict decoder first. It finds the same logs and gas, without computing the bloom.
    const receipts = encoded.map((raw) => unlessFault(() => decodeReceipt(raw)) ?? decodeAnyReceipt(raw))
    return summaryOf(encoded, receipts)
  },

  /** Rebuilds the consensus form of some receipts from JSON. `types` are those of their transactions. */
  encodeJsonReceipts(input: {
    readonly receipts: JsonSlice
    readonly types: readonly number[]
  }): EncodedReceipts {
    const receipts = parseSlice(input.receipts).map((json, i) =>
      receiptFromJson(json, input.types[i] as number),
    )
    return summaryOf(receipts.map(encodeReceipt), receipts)
  },

  receiptsRoot: (receipts: ByteList): Uint8Array => encodedReceiptsRoot(itemsOf(receipts)),

  /** Returns the field with the transaction's hash of each item. */
  listHashes(input: {
    readonly name: ListName
    readonly hash: BlockHash
    readonly slice: JsonSlice
  }): unknown[] {
    const { name, hash, slice } = input
    return itemsOfBlock(name, parseSlice(slice), hash).map((one) => one[HASH_FIELDS[name]])
  },
}

/** Receipts in their consensus form, with what the position of a later one depends on. */
export interface EncodedReceipts {
  readonly list: ByteList
  readonly logCounts: readonly number[]
  readonly cumulativeGas: readonly bigint[]
  /** False if a receipt may lack a field that the root leaves out, or have it wrong, such as a deposit's nonce before Canyon. */
  readonly isAllInRoot: boolean
}

function summaryOf(encoded: readonly Uint8Array[], receipts: readonly Receipt[]): EncodedReceipts {
  return {
    list: toByteList(encoded),
    logCounts: receipts.map(({ logs }) => logs.length),
    cumulativeGas: receipts.map(({ cumulativeGasUsed }) => cumulativeGasUsed),
    isAllInRoot: receipts.every(isAllInRoot),
  }
}

function isAllInRoot({ type, extra }: Receipt): boolean {
  const system = systemTypeOf(type)
  if (system === undefined || system.receiptExtra.length === 0) return true
  return extra !== undefined && system.isInRoot?.(extra) !== false
}

/** The node's results for a block. */
interface BodyForms {
  readonly hash: BlockHash
  /** The block, with an empty list of transactions. */
  readonly json: JsonObject
  /** Those transactions. Without them, only the raw block is tried. */
  readonly transactions?: JsonSlice
  /** The results of `eth_getHeaderByHash` and `debug_getRawBlock`, which may be null or undefined. */
  readonly header: unknown
  readonly raw: unknown
  readonly ommers: readonly unknown[]
  /** Set to prove the body without its withdrawals. */
  readonly lacksWithdrawals?: true
}

export interface ProvenBody {
  readonly body: FlatBody
  readonly hasUnknownParts: boolean
  /** How the node's JSON for the block and its header differs from Drover's. */
  readonly changes: Pick<BlockJsonChanges, 'block' | 'header' | 'lacksWithdrawals'>
  readonly ignored: readonly string[]
}

/** Decodes a block's body, and proves it against its hash. */
function proveBody(forms: BodyForms): ProvenBody {
  const { json, lacksWithdrawals } = forms
  const body = firstProven(forms)

  const { ignored, ignore } = createIgnored()
  const block = lacksWithdrawals ? {} : blockChanges(body, json, ignore('block'))
  // The frame also lacks the withdrawals if the node lists some that the decoded body does not have, because
  // their layout is unknown.
  const omitsWithdrawals = ignored.has('block.withdrawals') && hasRenamedRoot(body, json)
  const header = headerChanges(body.header, { header: forms.header, block: json }, ignore('header'))

  return {
    body: flattenBody(body),
    hasUnknownParts: hasUnknownParts({ block: body, receipts: [] }),
    changes: { block, header, ...((lacksWithdrawals || omitsWithdrawals) && { lacksWithdrawals: true }) },
    ignored: [...ignored],
  }
}

/** Decodes the raw form, or else the JSON, and returns the first that matches the block's hash and roots. */
function firstProven({
  hash,
  json,
  raw,
  transactions,
  ommers,
  lacksWithdrawals,
}: BodyForms): SenderlessBlock {
  const decoders = new Map<string, () => SenderlessBlock>()
  const problems: string[] = []

  if ((raw ?? null) === null) problems.push('debug_getRawBlock is not served')
  else
    decoders.set('debug_getRawBlock', () =>
      anyBlockFromRlp(decodeRlp(jsonBytes(parseResult(raw), 'a raw block'))),
    )

  if (transactions !== undefined)
    decoders.set('JSON', () => {
      jsonList(json['transactions'], 'transactions')
      const block = blockFromJson({ ...json, transactions: parseSlice(transactions) }, hash)
      return { ...block, ommers: ommers.map((one) => headerFromJson(one)) }
    })

  for (const [name, decode] of decoders) {
    try {
      const whole = decode()
      const body = lacksWithdrawals
        ? { header: whole.header, transactions: whole.transactions, ommers: whole.ommers }
        : whole
      const difference =
        compareField('hash', body.header.hash, hash) ??
        opaqueBodyDifference(body, {
          block: blockChanges(body, json, () => {}),
          ...(lacksWithdrawals && { lacksWithdrawals }),
        })
      if (difference === undefined) return body
      problems.push(`by ${name}, ${difference.field} is ${difference.computed}, not ${difference.expected}`)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      problems.push(`by ${name}, ${error.message}`)
    }
  }

  throw new Fault('chain/malformed', `cannot prove the block: ${problems.join('; ')}`)
}

/**
 * Returns whether the body has extra elements that may be withdrawals in an unknown layout, and the block's
 * JSON has their root under any field name.
 */
function hasRenamedRoot(block: SenderlessBlock, json: JsonObject): boolean {
  const root = block.withdrawals === undefined && block.extraElements && rootOfUnknownList(block)
  return root instanceof Uint8Array && Object.values(json).includes(toHex(root))
}

/** Returns how the node's JSON for the block differs from ours, apart from the transactions. */
function blockChanges(body: SenderlessBlock, json: JsonObject, ignore: (name: string) => void): FieldChanges {
  return changesFrom(ownBlock({ ...body, size: blockSize(body) }), { ...json, transactions: [] }, ignore)
}

/**
 * Returns how the node's JSON for the header differs from ours. If the node serves no headers, its JSON for
 * the block is used, without the fields of the body.
 */
function headerChanges(
  header: Header,
  results: { readonly header: unknown; readonly block: JsonObject },
  ignore: (name: string) => void,
): FieldChanges {
  const { size: _size, ...ofBlock } = results.block
  const json = jsonObject(results.header ?? ofBlock, 'a header')
  checkIsOfBlock(json['hash'], header.hash, 'header')
  const { transactions: _transactions, uncles: _uncles, withdrawals: _withdrawals, ...fields } = json
  return changesFrom(ownHeader(header), fields, ignore)
}

/** Consecutive transactions of a block with their receipts, all proven, and the node's JSON for them. */
interface Batch extends FlatTransactions {
  readonly header: Header
  readonly receipts: ByteList
  readonly json: Readonly<Record<ListName, JsonSlice>>
  /** The index of its first transaction and of its first log, and the gas that the block has used before them. */
  readonly firstIndex: number
  readonly firstLogIndex: number
  readonly gasBefore: bigint
}

export interface ComparedBatch {
  readonly hashes: Uint8Array
  readonly senders: Uint8Array
  readonly areSendersClaimed: boolean
  /** Whether a receipt has an unknown layout. */
  readonly hasRawReceipt: boolean
  readonly changes: EncodedChanges
  /** The input of `checkOrder`. */
  readonly otherHashes: Readonly<Record<ListName, readonly Hex[]>>
  readonly ignored: readonly string[]
}

/** Recovers the senders of a batch, and finds how the node's JSON for each transaction, receipt and log differs from ours. */
function compareBatch(batch: Batch): ComparedBatch {
  const { header } = batch
  const theirs = {
    transactions: itemsOfBlock('transactions', parseSlice(batch.json.transactions), header.hash),
    receipts: itemsOfBlock('receipts', parseSlice(batch.json.receipts), header.hash),
  }

  const decoded = transactionsOfFlat(batch)
  const hashes = decoded.map(({ hash }) => toHex(hash))
  const signed = decoded.map((transaction, i) =>
    withSender(transaction, theirs.transactions[i] as JsonObject),
  )
  const receipts = itemsOf(batch.receipts).map(decodeAnyReceipt)

  const { ignored, ignore } = createIgnored()
  const changes = {
    transactions: new Array<FieldChanges>(),
    receipts: new Array<FieldChanges>(),
    logs: new Array<FieldChanges>(),
  }
  for (const [i, receipt] of receipts.entries()) {
    const { transaction, sender } = signed[i] as Signed
    const position = { header, transaction, sender, index: batch.firstIndex + i }
    const own = ownTransaction(position, receipt.extra)
    changes.transactions.push(changesFrom(own, theirs.transactions[i] as JsonObject, ignore('transaction')))

    const contractAddress = contractAddressOf(transaction, sender, receipt)
    const placed = {
      ...receipt,
      gasUsed: receipt.cumulativeGasUsed - (receipts[i - 1]?.cumulativeGasUsed ?? batch.gasBefore),
      firstLogIndex: batch.firstLogIndex + changes.logs.length,
      ...(contractAddress && { contractAddress }),
    }
    compareReceipt({ ...position, receipt: placed }, theirs.receipts[i] as JsonObject, { changes, ignore })
  }

  return {
    hashes: concatAll(signed.map(({ transaction }) => transaction.hash)),
    senders: concatAll(signed.map(({ sender }) => sender)),
    areSendersClaimed: signed.some(({ isClaimed }) => isClaimed),
    hasRawReceipt: receipts.some(({ raw }) => raw !== undefined),
    changes: encodeChanges(changes),
    otherHashes: {
      transactions: otherHashesIn('transactions', theirs.transactions, hashes),
      receipts: otherHashesIn('receipts', theirs.receipts, hashes),
    },
    ignored: [...ignored],
  }
}

interface Signed {
  readonly transaction: Transaction
  readonly sender: Address
  readonly isClaimed: boolean
}

/**
 * Adds the sender to a transaction. If it cannot be recovered from the transaction's bytes, it is taken from the node's
 * JSON, and counts as claimed. The hash also comes from that JSON if Drover cannot read the transaction's fields,
 * because the chain's rules then define it.
 */
function withSender(transaction: Transaction, json: JsonObject): Signed {
  const claimed = (name: string, length: number) => unlessFault(() => jsonFixed(json[name], length, name))

  // Frontier rules accept every signature that a later fork does.
  const recovered = recoverSender(transaction, 'frontier')
  const hash = hasMessage(transaction) ? undefined : claimed('hash', 32)
  return {
    transaction: hash === undefined ? transaction : { ...transaction, hash },
    sender: recovered ?? claimed('from', 20) ?? NO_SENDER,
    isClaimed: recovered === undefined,
  }
}

/** Adds to `changes` how the node's JSON for a receipt and each of its logs differs from ours. */
function compareReceipt(
  data: OpaqueReceiptData,
  theirs: JsonObject,
  {
    changes,
    ignore,
  }: { readonly changes: Record<'receipts' | 'logs', FieldChanges[]>; readonly ignore: Ignore },
): void {
  const own = ownReceiptWithoutLogs(data)
  changes.receipts.push(changesFrom(own, { ...theirs, logs: [] }, ignore('receipt')))

  // Ignore a log field that contradicts the proven one. But reject the block if the receipt does not begin
  // with Ethereum's four fields, because its logs were then only recognised by their shape.
  const { raw, logs } = data.receipt
  const contradict = raw && bloomIn(raw) === undefined ? rejectLogs(data.index) : ignore('log')
  const theirLogs = jsonList(theirs['logs'] ?? [], 'logs')
  const isPaired = theirLogs.length === logs.length
  if (!isPaired) contradict('count')

  let i = 0
  for (const log of ownLogs(data))
    changes.logs.push(isPaired ? changesFrom(log, jsonObject(theirLogs[i++], 'a log'), contradict) : {})
}

/**
 * Returns a handler for contradicting log fields that rejects the block. It is for a receipt of unknown
 * layout, in which logs are recognised only by their shape, so the node's JSON must confirm them.
 */
function rejectLogs(index: number): (name: string) => never {
  return (name) => {
    throw new Fault(
      'chain/malformed',
      `the logs found in receipt ${index} differ from its JSON in their ${name}`,
    )
  }
}

/** Returns the function that reports a contradicting field of a kind of object. */
type Ignore = (what: string) => (name: string) => void

function createIgnored(): { readonly ignored: ReadonlySet<string>; readonly ignore: Ignore } {
  const ignored = new Set<string>()
  const ignore: Ignore = (what) => (name) => {
    if (ignored.size < IGNORED_MAX) ignored.add(`${what}.${name}`)
  }
  return { ignored, ignore }
}
