/** Encodes transactions as JSON in the format of geth 1.17, directly from their canonical bytes. */
import { type Dialect, GETH_DIALECT, inDialect } from '#ethereum/chain/dialect.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { assert } from '#base/lib/assert.ts'
import { bigintFrom } from '#base/lib/bytes.ts'
import { JSON_TEXT, type JsonBytes, type Literal, literal, memberNames, parsedJson } from './json-bytes.ts'
import { RlpScanner } from './rlp-scanner.ts'
import { type Json, quantityText, systemFields } from './encode.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { isSystem, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'

/** Values that all transactions of a block share. */
export interface TransactionContext {
  readonly start: Literal
  readonly baseFee: bigint
  readonly header: Header
  readonly dialect: Dialect
  /**
   * Reads the chain-specific integers of a transaction's receipt. Only system transactions, such as OP Stack
   * deposits, need them.
   */
  readonly extraOf: ((index: number) => Receipt['extra']) | undefined
}

/** Precomputes the JSON fragment and values that all transactions of a block share. */
export function createTransactionContext(
  header: Header,
  extraOf?: TransactionContext['extraOf'],
  dialect = GETH_DIALECT,
): TransactionContext {
  const number = `"0x${header.number.toString(16)}"`
  const time = `"0x${header.timestamp.toString(16)}"`
  const timestamp = inDialect(dialect, 'noTransactionTimestamp') ? '' : `,"blockTimestamp":${time}`
  return {
    start: literal(`{"blockHash":"${header.hash}","blockNumber":${number}${timestamp},"from":`),
    baseFee: header.baseFeePerGas ?? 0n,
    header,
    dialect,
    extraOf,
  }
}

const N = memberNames(
  'gas',
  'gasPrice',
  'hash',
  'input',
  'nonce',
  'to',
  'transactionIndex',
  'value',
  'type',
  'chainId',
  'accessList',
  'maxFeePerGas',
  'maxPriorityFeePerGas',
  'maxFeePerBlobGas',
  'blobVersionedHashes',
  'authorizationList',
  'v',
  'r',
  's',
  'yParity',
  'storageKeys',
  'address',
)
const CHAIN_ID = literal('"chainId":')

/** The index of each field in the RLP list of a transaction type. */
interface Layout {
  readonly fee: number
  readonly tip?: number
  readonly nonce: number
  readonly gas: number
  readonly to: number
  readonly value: number
  readonly data: number
  readonly accessList?: number
  readonly blobFee?: number
  readonly blobs?: number
  readonly authorizations?: number
  readonly v: number
}
const LAYOUTS: Readonly<Record<number, Layout>> = {
  0: { nonce: 0, fee: 1, gas: 2, to: 3, value: 4, data: 5, v: 6 },
  1: { nonce: 1, fee: 2, gas: 3, to: 4, value: 5, data: 6, accessList: 7, v: 8 },
  2: { nonce: 1, tip: 2, fee: 3, gas: 4, to: 5, value: 6, data: 7, accessList: 8, v: 9 },
  3: {
    nonce: 1,
    tip: 2,
    fee: 3,
    gas: 4,
    to: 5,
    value: 6,
    data: 7,
    accessList: 8,
    blobFee: 9,
    blobs: 10,
    v: 11,
  },
  4: { nonce: 1, tip: 2, fee: 3, gas: 4, to: 5, value: 6, data: 7, accessList: 8, authorizations: 9, v: 10 },
}

/** A transaction's canonical bytes, with its hash, sender and index from the store. */
export interface StoredTransaction {
  readonly raw: Uint8Array
  readonly hash: Uint8Array
  readonly sender: Uint8Array
  readonly index: number
  /** Further JSON members, each preceded by a comma. They are ignored for a system transaction. */
  readonly added?: string
}

/** The offsets of the fields of the transaction that was scanned last. */
const fields = new RlpScanner()

/** Writes a stored transaction as the result of `eth_getTransactionBy*`. */
export function writeTransaction(
  out: JsonBytes,
  context: TransactionContext,
  { raw, hash, sender, index, added }: StoredTransaction,
): void {
  if (systemTypeOf(raw[0] as number))
    return writeSystemTransaction(out, context, { raw, hash, sender, index })

  const { type, layout } = scanTransaction(raw)
  out.put(context.start).hex(sender).put(N.gas)
  writeField(out, raw, layout.gas).put(N.gasPrice)
  writePrice(out, raw, layout, context.baseFee)
  out
    .put(N.hash)
    .hex(hash)
    .put(N.input)
    .hex(raw, fields.from[layout.data], fields.to[layout.data])
    .put(N.nonce)
  writeField(out, raw, layout.nonce).put(N.to)
  writeRecipient(out, raw, layout)
  out.put(N.transactionIndex).integer(index).put(N.value)
  writeField(out, raw, layout.value).put(N.type).integer(type)

  const { v } = layout
  if (type === 0) writeLegacyChainId(out, raw, v)
  else writeTypedFields(out.put(JSON_TEXT.comma), raw, layout)

  // Write the signature. The offsets in `fields` are still valid, because `fields.each` does not change them.
  out.put(N.v)
  writeField(out, raw, v).put(N.r)
  writeField(out, raw, v + 1).put(N.s)
  writeField(out, raw, v + 2)
  if (type !== 0) {
    out.put(N.yParity)
    writeField(out, raw, v)
  }

  if (added) out.text(added)
  out.put(JSON_TEXT.close)
}

/** Returns the fields of a transaction of any type, without those that a system transaction adds. */
export function transactionJson(
  transaction: Transaction,
  sender: Uint8Array,
  header: Header,
  index: number,
): Record<string, Json> {
  const stored = { raw: inEthereumLayout(transaction), hash: transaction.hash, sender, index }
  const json = parsedJson((out) => writeTransaction(out, createTransactionContext(header), stored))
  json['type'] = quantityText(transaction.type)
  return json
}

/** Returns the fields that a transaction's type adds to those of an unprotected legacy transaction. */
export function typedFields(raw: Uint8Array): Record<string, Json> {
  const { type, layout } = scanTransaction(raw)
  if (type === 0) return {}

  return parsedJson((out) => {
    writeTypedFields(out.put(JSON_TEXT.open), raw, layout)
    out.put(JSON_TEXT.close)
  })
}

/** Returns bytes that this file can read: a system transaction is encoded as a legacy one with the same fields. */
export function inEthereumLayout(transaction: Transaction): Uint8Array {
  return isSystem(transaction) ? encodeTransaction({ ...transaction, type: 0 }) : transaction.raw
}

function writeSystemTransaction(
  out: JsonBytes,
  { header, dialect, extraOf }: TransactionContext,
  { raw, sender, index }: StoredTransaction,
): void {
  const transaction = decodeTransaction(raw)
  const own = systemFields(transaction, extraOf?.(index))
  const json = { ...transactionJson(transaction, sender, header, index), ...own }

  // Follow the node's dialect. Some nodes omit `blockTimestamp`. Some give an OP Stack deposit a `yParity`,
  // and no `to` if it creates a contract.
  if (inDialect(dialect, 'noTransactionTimestamp')) delete json['blockTimestamp']
  if (inDialect(dialect, 'depositParity') && systemTypeOf(transaction.type)?.isDeposit) {
    json['yParity'] = '0x0'
    if (transaction.to === undefined) delete json['to']
  }
  out.text(JSON.stringify(json))
}

/** Scans the transaction at offset `at` into `fields`, and returns its type and layout. */
function scanTransaction(raw: Uint8Array, at = 0): { type: number; layout: Layout } {
  const first = raw[at] as number
  const type = first >= 0xc0 ? 0 : first
  fields.scan(raw, type === 0 ? at : at + 1)
  const layout = LAYOUTS[type]
  assert(layout !== undefined, 'stored transaction has an unknown type')
  return { type, layout }
}

function writeTypedFields(out: JsonBytes, raw: Uint8Array, layout: Layout): void {
  writeField(out.put(CHAIN_ID), raw, 0)
  if (layout.accessList !== undefined) {
    out.put(N.accessList)
    writeAccessList(out, raw, startOf(layout.accessList), endOf(layout.accessList))
  }
  if (layout.tip === undefined) return

  out.put(N.maxFeePerGas)
  writeField(out, raw, layout.fee)
  out.put(N.maxPriorityFeePerGas)
  writeField(out, raw, layout.tip)

  if (layout.blobFee !== undefined && layout.blobs !== undefined) {
    out.put(N.maxFeePerBlobGas)
    writeField(out, raw, layout.blobFee)
    out.put(N.blobVersionedHashes)
    writeHashes(out, raw, startOf(layout.blobs), endOf(layout.blobs))
  }
  if (layout.authorizations !== undefined) {
    out.put(N.authorizationList)
    writeAuthorizations(out, raw, startOf(layout.authorizations), endOf(layout.authorizations))
  }
}

/** Writes a field of the last scanned list as a quantity. */
function writeField(out: JsonBytes, raw: Uint8Array, field: number): JsonBytes {
  return out.quantity(raw, startOf(field), endOf(field))
}

function startOf(field: number): number {
  return fields.from[field] as number
}

function endOf(field: number): number {
  return fields.to[field] as number
}

function writeRecipient(out: JsonBytes, raw: Uint8Array, { to }: Layout): void {
  const from = fields.from[to] as number
  const end = fields.to[to] as number
  if (from === end) out.put(JSON_TEXT.null)
  else out.hex(raw, from, end)
}

/** Writes the effective gas price. */
function writePrice(out: JsonBytes, raw: Uint8Array, layout: Layout, baseFee: bigint): void {
  if (layout.tip === undefined) writeField(out, raw, layout.fee)
  else out.integer(priceIn(raw, layout, baseFee))
}

/** Returns the effective gas price: a number if all inputs are small, otherwise a bigint. */
function priceIn(raw: Uint8Array, { fee, tip }: Layout, baseFee: bigint): number | bigint {
  const smallTip = tip === undefined ? 0 : smallInteger(raw, tip)
  const smallFeeCap = smallInteger(raw, fee)
  if (smallTip !== undefined && smallFeeCap !== undefined && baseFee < SMALL_END)
    return tip === undefined ? smallFeeCap : Math.min(Number(baseFee) + smallTip, smallFeeCap)

  const bigint = (i: number): bigint => bigintFrom(raw.subarray(fields.from[i], fields.to[i]))
  const feeCap = bigint(fee)
  const price = tip === undefined ? feeCap : baseFee + bigint(tip)
  return price < feeCap ? price : feeCap
}

const SMALL_BYTES = 6
const SMALL_END = 2n ** 48n

/**
 * Reads a field of up to six bytes as a number, which covers real prices. Returns undefined for a longer
 * field.
 */
function smallInteger(raw: Uint8Array, field: number): number | undefined {
  const from = fields.from[field] as number
  const to = fields.to[field] as number
  if (to - from > SMALL_BYTES) return undefined
  let value = 0
  for (let i = from; i < to; i++) value = value * 256 + (raw[i] as number)
  return value
}

/**
 * Writes the chain id of a legacy transaction if it has one. Its v is then 35 or 36 plus twice the chain id
 * (EIP-155).
 */
function writeLegacyChainId(out: JsonBytes, raw: Uint8Array, v: number): void {
  const value = bigintFrom(raw.subarray(fields.from[v], fields.to[v]))
  if (value >= 35n) out.put(N.chainId).integer((value - 35n) / 2n)
}

function writeHashes(out: JsonBytes, raw: Uint8Array, from: number, to: number): void {
  out.put(JSON_TEXT.openList)
  let isFirst = true
  fields.each(from, to, (start, end) => {
    if (!isFirst) out.put(JSON_TEXT.comma)
    isFirst = false
    out.hex(raw, start, end)
  })
  out.put(JSON_TEXT.closeList)
}

function writeAccessList(out: JsonBytes, raw: Uint8Array, from: number, to: number): void {
  out.put(JSON_TEXT.openList)
  let isFirst = true
  fields.each(from, to, (start, end) => {
    if (!isFirst) out.put(JSON_TEXT.comma)
    isFirst = false

    const parts: number[] = []
    fields.each(start, end, (partFrom, partTo) => parts.push(partFrom, partTo))
    const [addressFrom, addressTo, keysFrom, keysTo] = parts as [number, number, number, number]

    out.put(JSON_TEXT.address).hex(raw, addressFrom, addressTo).put(N.storageKeys)
    writeHashes(out, raw, keysFrom, keysTo)
    out.put(JSON_TEXT.close)
  })
  out.put(JSON_TEXT.closeList)
}

function writeAuthorizations(out: JsonBytes, raw: Uint8Array, from: number, to: number): void {
  out.put(JSON_TEXT.openList)
  let isFirst = true
  fields.each(from, to, (start, end) => {
    if (!isFirst) out.put(JSON_TEXT.comma)
    isFirst = false

    const parts: (readonly [number, number])[] = []
    fields.each(start, end, (partFrom, partTo) => parts.push([partFrom, partTo]))
    const [chain, address, nonce, parity, r, s] = parts as [Part, Part, Part, Part, Part, Part]

    out
      .put(JSON_TEXT.open)
      .put(CHAIN_ID)
      .quantity(raw, ...chain)
      .put(N.address)
      .hex(raw, ...address)
    out
      .put(N.nonce)
      .quantity(raw, ...nonce)
      .put(N.yParity)
      .quantity(raw, ...parity)
    out
      .put(N.r)
      .quantity(raw, ...r)
      .put(N.s)
      .quantity(raw, ...s)
      .put(JSON_TEXT.close)
  })
  out.put(JSON_TEXT.closeList)
}
type Part = readonly [number, number]

/** Writes the recipient, for a receipt. */
export function writeRecipientOf(out: JsonBytes, raw: Uint8Array): void {
  writeRecipient(out, raw, scanTransaction(raw).layout)
}

/** Writes the effective gas price, for a receipt. */
export function writePriceOf(out: JsonBytes, raw: Uint8Array, baseFee: bigint): void {
  writePrice(out, raw, scanTransaction(raw).layout, baseFee)
}

/**
 * Returns the effective tip, in wei per gas above the base fee, of the transaction at offset `at`. The result
 * is a number if all inputs are small, otherwise a bigint. It is 0 for a system transaction.
 */
export function tipOf(bytes: Uint8Array, at: number, baseFee: bigint): number | bigint {
  if (systemTypeOf(bytes[at] as number)) return 0
  const price = priceIn(bytes, scanTransaction(bytes, at).layout, baseFee)
  return typeof price === 'number' ? price - Number(baseFee) : price - baseFee
}

/** Returns the number of blobs, or undefined unless this is a blob transaction. */
export function blobCount(raw: Uint8Array): number | undefined {
  const { blobs } = scanTransaction(raw).layout
  if (blobs === undefined) return undefined
  let count = 0
  fields.each(fields.from[blobs] as number, fields.to[blobs] as number, () => count++)
  return count
}
