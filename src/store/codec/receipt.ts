/**
 * Storage encoding of receipts and logs. Logs are stored in rows of their own instead of inside their
 * receipts, so a log query reads no receipts.
 *
 *   receipt list = count 4 ‖ receipts
 *   receipt      = type 1 ‖ outcome ‖ cumulative gas 8 ‖ log count 4 ‖ tail 1 ‖ [created 20] ‖ extra, 8 each
 *   outcome      = status 1, or STATE_ROOT 1 ‖ state root 32
 *   log row      = topic count 1 ‖ transaction index 4 ‖ address 20 ‖ topics ‖ data
 *
 * Numbers are sizes in bytes. `created` is the address of a contract that the transaction created, `extra`
 * are chain-specific integers, and the `tail` byte says which of these follow.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { assertStored } from '#base/lib/assert.ts'
import { shortLived } from '#base/lib/bytes.ts'
import { ByteReader, ByteWriter, getU32, putU32 } from './bytes.ts'

/** The first byte of an outcome that is a state root. A status is 0 or 1. */
const STATE_ROOT = 2
/** Offsets within a receipt, counted from its cumulative gas, because the outcome before that varies in length. */
const LOG_COUNT_AFTER_GAS = 8
const TAIL_AFTER_GAS = 12

/** The offset of the address in a log row. */
export const LOG_ADDRESS_AT = 5
/** The length of a log row's fixed fields, and so the offset of its first topic. */
export const LOG_FIXED_BYTES = 25

/** A stored receipt without its logs. */
export interface ReceiptRow {
  readonly type: number
  readonly outcome: Receipt['outcome']
  readonly cumulativeGasUsed: bigint
  readonly logCount: number
  readonly contractAddress?: Address
  readonly extra?: readonly bigint[]
}

/**
 * Encodes the receipt list of a block.
 *
 * @param created the address of the contract that each transaction created, if any
 */
export function encodeReceipts(
  receipts: readonly Receipt[],
  created: readonly (Address | undefined)[],
): Uint8Array {
  const out = new ByteWriter(32 * receipts.length + 4)
  out.u32(receipts.length)

  receipts.forEach((receipt, i) => {
    out.u8(receipt.type)
    writeOutcome(out, receipt.outcome)
    out.u64(receipt.cumulativeGasUsed)
    out.u32(receipt.logs.length)

    // The tail byte describes the optional fields that follow it (see `tailBytes`).
    const address = created[i]
    out.u8((address === undefined ? 0 : 1) + 2 * (receipt.extra?.length ?? 0))
    if (address !== undefined) out.raw(address)
    if (receipt.extra !== undefined) for (const value of receipt.extra) out.u64(value)
  })
  return out.done()
}

/** The offset of a receipt in its encoded list, and the totals of the receipts before it. */
export interface ReceiptPosition {
  readonly at: number
  readonly firstLogIndex: number
  readonly gasBefore: bigint
}

export const FIRST_RECEIPT: ReceiptPosition = { at: 4, firstLogIndex: 0, gasBefore: 0n }

/** Returns the position `count` receipts after `from`, or at the end of `bytes` if that comes first. */
export function skipReceipts(bytes: Uint8Array, from: ReceiptPosition, count: number): ReceiptPosition {
  let { at, firstLogIndex } = from
  let gasAt: number | undefined
  for (let i = 0; i < count && at < bytes.length; i++) {
    gasAt = gasOffset(bytes, at)
    firstLogIndex += getU32(bytes, gasAt + LOG_COUNT_AFTER_GAS)
    at = receiptEnd(bytes, gasAt)
  }

  if (gasAt === undefined) return from
  return { at, firstLogIndex, gasBefore: new ByteReader(bytes, gasAt).u64() }
}

/** Returns the offset of the cumulative gas in the receipt that starts at `at`. */
function gasOffset(bytes: Uint8Array, at: number): number {
  return at + (bytes[at + 1] === STATE_ROOT ? 34 : 2)
}

/** Returns the end offset of the receipt whose cumulative gas is at `gasAt`. */
function receiptEnd(bytes: Uint8Array, gasAt: number): number {
  const tailAt = gasAt + TAIL_AFTER_GAS
  return tailAt + 1 + tailBytes(bytes[tailAt] as number)
}

/** Decodes the receipt `count` receipts after `from`, or returns undefined if `bytes` ends before it. */
export function decodeReceipt(
  bytes: Uint8Array,
  from: ReceiptPosition,
  count: number,
): { readonly row: ReceiptRow; readonly position: ReceiptPosition } | undefined {
  const position = skipReceipts(bytes, from, count)
  return position.at < bytes.length
    ? { row: readRow(new ByteReader(bytes, position.at)), position }
    : undefined
}

/** Decodes only the gas used by each receipt of an encoded list. */
export function decodeGasUsed(bytes: Uint8Array): number[] {
  const gasUsed: number[] = []
  let gasBefore = 0
  for (let left = getU32(bytes, 0), at = FIRST_RECEIPT.at; left > 0; left--) {
    const gasAt = gasOffset(bytes, at)
    const cumulativeGas = getU32(bytes, gasAt) * 2 ** 32 + getU32(bytes, gasAt + 4)
    gasUsed.push(cumulativeGas - gasBefore)
    gasBefore = cumulativeGas
    at = receiptEnd(bytes, gasAt)
  }
  return gasUsed
}

/** Counts the receipts of an encoded list and their logs, without decoding them. */
export function countReceiptsAndLogs(bytes: Uint8Array): number {
  const count = getU32(bytes, 0)
  return count + skipReceipts(bytes, FIRST_RECEIPT, count).firstLogIndex
}

export function decodeReceipts(bytes: Uint8Array): ReceiptRow[] {
  const from = new ByteReader(bytes)
  const rows: ReceiptRow[] = []
  for (let left = from.u32(); left > 0; left--) rows.push(readRow(from))
  assertStored(from.ended, 'a receipts row must have no trailing bytes')
  return rows
}

function readRow(from: ByteReader): ReceiptRow {
  const type = from.u8()
  const outcome = readOutcome(from)
  const row = { type, outcome, cumulativeGasUsed: from.u64(), logCount: from.u32() }

  const tail = from.u8()
  if (tail === 0) return row

  const hasAddress = (tail & 1) === 1
  const extraCount = tail >> 1
  return {
    ...row,
    ...(hasAddress && { contractAddress: from.raw(20) }),
    ...(extraCount > 0 && { extra: Array.from({ length: extraCount }, () => from.u64()) }),
  }
}

/**
 * Returns the size of a receipt's optional fields. The lowest bit of `tail` flags a contract address, and the
 * other bits count the integers after it.
 */
function tailBytes(tail: number): number {
  return 20 * (tail & 1) + 8 * (tail >> 1)
}

function writeOutcome(out: ByteWriter, outcome: Receipt['outcome']): void {
  if ('status' in outcome) return out.u8(outcome.status)
  out.u8(STATE_ROOT)
  out.raw(outcome.stateRoot)
}

function readOutcome(from: ByteReader): Receipt['outcome'] {
  const kind = from.u8()
  if (kind === STATE_ROOT) return { stateRoot: from.raw(32) }
  assertStored(kind === 0 || kind === 1, 'a receipt outcome must be a status or a state root')
  return { status: kind }
}

/** Encodes a log row. The result is part of a shared buffer (`shortLived`), and must not be retained. */
export function encodeLog(log: Log, transactionIndex: number): Uint8Array {
  const { address, topics, data } = log
  const topicsEnd = LOG_FIXED_BYTES + 32 * topics.length
  const out = shortLived(topicsEnd + data.length)

  out[0] = topics.length
  putU32(out, 1, transactionIndex)
  out.set(address, LOG_ADDRESS_AT)
  topics.forEach((topic, i) => out.set(topic, LOG_FIXED_BYTES + 32 * i))
  out.set(data, topicsEnd)
  return out
}
