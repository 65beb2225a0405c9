/** Encodes receipts and logs as JSON in the format of geth 1.17. */
import { addLogs, BLOOM_BYTES } from '#ethereum/chain/transaction/bloom.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { fieldsJson, type Json } from './encode.ts'
import { JSON_TEXT, type JsonBytes, type Literal, literal, memberNames, parsedJson } from './json-bytes.ts'
import { blobCount, inEthereumLayout, writePriceOf, writeRecipientOf } from './transaction-bytes.ts'
import type { RpcFields } from '#ethereum/chain/transaction/system-type.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'

const N = memberNames(
  'transactionIndex',
  'topics',
  'data',
  'from',
  'to',
  'gasUsed',
  'cumulativeGasUsed',
  'contractAddress',
  'logs',
  'logsBloom',
  'type',
  'effectiveGasPrice',
  'status',
  'root',
  'blobGasUsed',
  'blobGasPrice',
)
const ADDRESS_BYTES = 20
const TOPIC_BYTES = 32
const bloom = new Uint8Array(BLOOM_BYTES)
const NOT_REMOVED = literal(',"removed":false}')
const REMOVED = literal(',"removed":true}')

/** JSON text that all logs of a block share. */
export interface LogContext {
  readonly block: Literal
  readonly time: Literal
  /**
   * Replaces `time`, the members from `blockHash` to `logIndex`, if the node's fields differ from log to log.
   */
  readonly timeOf: ((logIndex: number) => Literal) | undefined
}

/** JSON text and values that all receipts of a block share. */
export interface ReceiptContext extends LogContext {
  readonly receipt: Literal
  readonly baseFee: bigint
  /** Returns the fields that the chain's rule set adds to the receipt of a raw transaction. */
  readonly fieldsOf: ((raw: Uint8Array) => RpcFields | undefined) | undefined
}

/**
 * The JSON members that replace a log's `blockTimestamp`, each preceded by a comma, in a block whose chain rules
 * Drover does not know.
 */
export interface ChangedLogFields {
  readonly ofAll: string
  /** Present if they differ from log to log. */
  readonly ofEach: ((logIndex: number) => string) | undefined
}

/** The fields that a log reports of its block. */
export type LogBlock = Pick<Header, 'hash' | 'number' | 'timestamp'>

/** Precomputes the JSON fragments that all logs of a block share. */
export function createLogContext(
  { hash, number, timestamp }: LogBlock,
  changed?: ChangedLogFields,
): LogContext {
  const block = `"0x${number.toString(16)}"`
  const time = `"0x${timestamp.toString(16)}"`
  const around = (fields: string): Literal => literal(`,"blockHash":"${hash}"${fields},"logIndex":`)
  const ofEach = changed?.ofEach

  return {
    block: literal(`,"blockNumber":${block},"transactionHash":`),
    time: around(changed?.ofAll ?? `,"blockTimestamp":${time}`),
    timeOf: ofEach && ((logIndex) => around(ofEach(logIndex))),
  }
}

/** Precomputes the JSON fragments and values that all receipts of a block share. */
export function createReceiptContext(
  header: Header,
  fieldsOf?: ReceiptContext['fieldsOf'],
  changed?: ChangedLogFields,
): ReceiptContext {
  return {
    ...createLogContext(header, changed),
    receipt: literal(
      `{"blockHash":"${header.hash}","blockNumber":"0x${header.number.toString(16)}","transactionHash":`,
    ),
    baseFee: header.baseFeePerGas ?? 0n,
    fieldsOf,
  }
}

/** The position of a log in its block. */
interface LogPosition {
  readonly transactionHash: Uint8Array
  readonly transactionIndex: number
  readonly logIndex: number
  readonly isRemoved?: boolean
}

/** Writes a decoded log as JSON. */
function writeLog(
  out: JsonBytes,
  context: LogContext,
  { address, topics, data }: Log,
  at: LogPosition,
): void {
  out.put(JSON_TEXT.address).hex(address).put(N.topics).put(JSON_TEXT.openList)
  for (let i = 0; i < topics.length; i++) {
    if (i > 0) out.put(JSON_TEXT.comma)
    out.hex(topics[i] as Uint8Array)
  }
  out.put(JSON_TEXT.closeList).put(N.data).hex(data)
  writeLogEnd(out, context, at)
}

/** Returns the fields of a log. */
export function logJson(log: Log, context: LogContext, at: LogPosition): Record<string, Json> {
  return parsedJson((out) => writeLog(out, context, log, at))
}

/** A log inside the bytes that a replica has read from its store, with the offsets of its fields. */
export interface RawLog {
  readonly bytes: Uint8Array
  readonly addressAt: number
  /** Offset of the topics, which are 32 bytes each. */
  readonly topicsAt: number
  readonly topicCount: number
  readonly dataAt: number
  readonly dataTo: number
}

/** Writes a log as JSON directly from its stored bytes. */
export function writeRawLog(out: JsonBytes, context: LogContext, log: RawLog, at: LogPosition): void {
  const { bytes, addressAt, dataAt } = log
  out
    .put(JSON_TEXT.address)
    .hex(bytes, addressAt, addressAt + ADDRESS_BYTES)
    .put(N.topics)
    .put(JSON_TEXT.openList)
  for (let topic = log.topicsAt; topic < dataAt; topic += TOPIC_BYTES) {
    if (topic > log.topicsAt) out.put(JSON_TEXT.comma)
    out.hex(bytes, topic, topic + TOPIC_BYTES)
  }
  out.put(JSON_TEXT.closeList).put(N.data).hex(bytes, dataAt, log.dataTo)
  writeLogEnd(out, context, at)
}

function writeLogEnd(
  out: JsonBytes,
  context: LogContext,
  { transactionHash, transactionIndex, logIndex, isRemoved }: LogPosition,
): void {
  out.put(context.block).hex(transactionHash).put(N.transactionIndex).integer(transactionIndex)
  out
    .put(context.timeOf?.(logIndex) ?? context.time)
    .integer(logIndex)
    .put(isRemoved === true ? REMOVED : NOT_REMOVED)
}

export interface ReceiptData {
  readonly header: Header
  readonly transaction: Transaction
  readonly sender: Uint8Array
  readonly index: number
  readonly receipt: Receipt & {
    readonly gasUsed: bigint
    readonly contractAddress?: Uint8Array
    readonly firstLogIndex: number
  }
  /** Wei per blob gas in this block. */
  readonly blobGasPrice: bigint | undefined
}

export type ReceiptSource = Omit<ReceiptData, 'header' | 'transaction'> & {
  /** The transaction's canonical bytes, and their hash. */
  readonly raw: Uint8Array
  readonly hash: Uint8Array
  /** Further JSON members, each preceded by a comma. */
  readonly added?: string
}

/** Writes a receipt and its logs as the result of `eth_getTransactionReceipt`. */
export function writeReceipt(out: JsonBytes, context: ReceiptContext, source: ReceiptSource): void {
  const { raw, receipt } = source
  writeReceiptOf(
    out,
    context,
    source,
    systemTypeOf(receipt.type) ? inEthereumLayout(decodeTransaction(raw)) : raw,
  )
}

/** Returns the fields of the receipt of a transaction of any type, without those that a chain's rules add. */
export function receiptJson({ header, transaction, ...rest }: ReceiptData): Record<string, Json> {
  const source = { ...rest, raw: transaction.raw, hash: transaction.hash }
  return parsedJson((out) =>
    writeReceiptOf(out, createReceiptContext(header), source, inEthereumLayout(transaction)),
  )
}

/** @param raw the transaction in one of Ethereum's layouts */
function writeReceiptOf(
  out: JsonBytes,
  context: ReceiptContext,
  source: ReceiptSource,
  raw: Uint8Array,
): void {
  const { hash, sender, index, receipt, blobGasPrice } = source
  out.put(context.receipt).hex(hash).put(N.transactionIndex).integer(index)
  out.put(N.from).hex(sender).put(N.to)
  writeRecipientOf(out, raw)
  out.put(N.gasUsed).integer(receipt.gasUsed).put(N.cumulativeGasUsed).integer(receipt.cumulativeGasUsed)
  out.put(N.contractAddress)
  if (receipt.contractAddress === undefined) out.put(JSON_TEXT.null)
  else out.hex(receipt.contractAddress)

  writeLogs(out, context, source)
  addLogs(bloom.fill(0), receipt.logs)
  out.put(N.logsBloom).hex(bloom).put(N.type).integer(receipt.type)

  out.put(N.effectiveGasPrice)
  writePriceOf(out, raw, context.baseFee)
  if ('status' in receipt.outcome) out.put(N.status).integer(receipt.outcome.status)
  else out.put(N.root).hex(receipt.outcome.stateRoot)

  const blobs = blobCount(raw)
  if (blobGasPrice !== undefined && blobs !== undefined) {
    out.put(N.blobGasUsed).integer(BigInt(blobs) * GAS_PER_BLOB)
    out.put(N.blobGasPrice).integer(blobGasPrice)
  }

  systemTypeOf(receipt.type)?.receiptExtra.forEach((name, i) => {
    const value = receipt.extra?.[i]
    if (value !== undefined) out.text(`,"${name}":`).integer(value)
  })

  const chainFields = context.fieldsOf?.(source.raw)
  if (chainFields !== undefined)
    out.put(JSON_TEXT.comma).text(JSON.stringify(fieldsJson(chainFields)).slice(1, -1))
  if (source.added) out.text(source.added)
  out.put(JSON_TEXT.close)
}

function writeLogs(out: JsonBytes, context: LogContext, { hash, index, receipt }: ReceiptSource): void {
  const { logs, firstLogIndex } = receipt
  out.put(N.logs).put(JSON_TEXT.openList)
  for (let i = 0; i < logs.length; i++) {
    if (i > 0) out.put(JSON_TEXT.comma)
    const at = { transactionHash: hash, transactionIndex: index, logIndex: firstLogIndex + i }
    writeLog(out, context, logs[i] as Log, at)
  }
  out.put(JSON_TEXT.closeList)
}
