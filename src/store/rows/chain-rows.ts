/**
 * Stores the canonical chain: headers, bodies, receipts and logs by block number, plus lookup indexes by
 * block hash and transaction hash. A `blockHashes` row holds the block's own hash, followed by its
 * transaction hashes. BLOCKHASH and responses without full transactions read only this row.
 *
 * A block is *opaque* if the master had no trusted rules for it, or if it has parts of unknown layout. Its
 * header and each of its transactions are stored with an *annex*, the extra data needed to serve them as the
 * node does. A value that is too long for one row is split over several, its *parts*.
 */
import type { Address, BlockHash, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { contractAddressOf } from '#ethereum/chain/transaction/sender.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromRlp, timestampIn } from '#ethereum/chain/header/header-rlp.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { concatBytes, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, putU32, u32 } from '#store/codec/bytes.ts'
import {
  decodeReceipt,
  decodeReceipts,
  encodeLog,
  encodeReceipts,
  FIRST_RECEIPT,
  type ReceiptRow,
} from '#store/codec/receipt.ts'
import { getParts, getRange, PART_BYTES, partKey, appendParts, removeParts } from '#store/parts.ts'
import {
  bodyValue,
  GROUP_TRANSACTIONS,
  locateReceipts,
  pack,
  PACK_PREFIX_BYTES,
  unpack,
} from './body-rows.ts'
import {
  type BlockAnnex,
  blockAnnexIn,
  blockAnnexOf,
  encodeHeaderRow,
  encodeTransactionAnnexes,
  headerLengthIn,
} from '#store/codec/annex.ts'

type Gets = Pick<ReadTx, 'get'>

/** The length of a transaction's location: `block 4 ‖ index 4`. */
const LOCATION_BYTES = 8
/** The number of leading bytes of a transaction hash that form its key in the lookup index. */
const PREFIX_BYTES = 8
const HASH_BYTES = 32

/** The target of a block's rows: a transaction, or an array that is written later. */
export interface BlockSink extends Pick<WriteTx, 'append'> {
  put(table: 'hashes', key: Uint8Array, value: Uint8Array): void
  /** Adds a transaction's location (block number and index) under the prefix of its hash. */
  location(prefix: Uint8Array, location: Uint8Array): void
}

/** Returns a sink that writes directly into a transaction. */
export function sinkInto(tx: WriteTx): BlockSink {
  return {
    append: (table, key, value) => tx.append(table, key, value),
    put: (table, key, value) => tx.put(table, key, value),
    location: (prefix, location) => addLocation(tx, prefix, location),
  }
}

/** Writes all rows of a block: header, hashes, body, receipts, logs and the locations of its transactions. */
export function putBlock(into: BlockSink, frame: Omit<Frame, 'delta'>, compress: Compressor): void {
  const { header, transactions, senders } = frame.block
  const block = u32(header.number)
  const annex = blockAnnexOf(frame)

  // The node may list transactions that no root in the header commits to, and that the stored body therefore
  // lacks. Index their hashes past the end of the body, so that a lookup of one is forwarded to a node
  // instead of finding nothing.
  const uncommitted = frame.clientJson?.uncommitted?.map((hash) => fromHex(hash)) ?? []
  const hashes = [...transactions.map((transaction) => transaction.hash), ...uncommitted]
  putHeader(into, header, { hashes, annex })

  const body = annex ? { ...frame.block, annexes: encodeTransactionAnnexes(frame) } : frame.block
  const created = transactions.map((transaction, i) =>
    contractAddressOf(transaction, senders[i] as Address, frame.receipts[i]),
  )
  const receipts = encodeReceipts(frame.receipts, created)
  appendParts(into, 'bodies', block, bodyValue({ ...frame, block: body }, receipts, compress))
  // Store the receipts uncompressed, because each takes only 15 bytes, and because the stored body has
  // offsets into this list.
  appendParts(into, 'receipts', block, pack(receipts))

  const key = logPrefix(header.number, 0)
  let logIndex = 0
  frame.receipts.forEach((receipt, index) => {
    for (const log of receipt.logs) {
      putU32(key, 4, logIndex++)
      appendParts(into, 'logs', key, encodeLog(log, index))
    }
  })

  hashes.forEach((hash, index) =>
    into.location(hash.slice(0, PREFIX_BYTES), encodeLocation(header.number, index)),
  )
}

/**
 * Stores only the hash of a block that precedes the stored chain, for BLOCKHASH. Call it in ascending order,
 * before any header is stored.
 */
export function putHash(tx: Pick<WriteTx, 'append'>, number: number, hash: Uint8Array): void {
  appendParts(tx, 'blockHashes', u32(number), hash)
}

/** Writes a block's header with its annex, its row of hashes, and the lookup from its hash to its number. */
export function putHeader(
  into: BlockSink,
  header: Header,
  {
    hashes = [],
    annex,
  }: { readonly hashes?: readonly Hash32[]; readonly annex?: BlockAnnex | undefined } = {},
): void {
  const block = u32(header.number)
  const hash = fromHex(header.hash)
  appendParts(into, 'headers', block, encodeHeaderRow(header.rlp, annex))
  appendParts(into, 'blockHashes', block, concatBytes(hash, ...hashes))
  into.put('hashes', hash, block)
}

/** Removes all rows of a block. The caller has already read its header and receipts. */
export function removeBlock(tx: WriteTx, header: Header, receipts: readonly Pick<Receipt, 'logs'>[]): void {
  const block = u32(header.number)
  readTransactionHashes(tx, header.number)?.forEach((hash, index) => {
    removeLocation(tx, hash, header.number, index)
  })

  const logCount = receipts.reduce((sum, receipt) => sum + receipt.logs.length, 0)
  for (let i = 0; i < logCount; i++) removeParts(tx, 'logs', logPrefix(header.number, i))

  for (const table of ['headers', 'bodies', 'receipts', 'blockHashes'] as const) {
    removeParts(tx, table, block)
  }
  tx.remove('hashes', fromHex(header.hash))
}

export function readHeader(tx: Gets, number: number): Header | undefined {
  const row = getParts(tx, 'headers', u32(number))
  return row && headerFromRlp(row.subarray(0, headerLengthIn(row)))
}

/** Reads the annex of a block, or returns undefined if the block is not opaque. */
export function readBlockAnnex(tx: Gets, number: number): BlockAnnex | undefined {
  const row = readAnnexedRow(tx, number)
  return row && blockAnnexIn(row)
}

/**
 * Reports whether the master had no trusted rules for a block. It reads the flag byte after the header's RLP.
 */
export function isWithoutRules(tx: Gets, number: number): boolean {
  const row = readAnnexedRow(tx, number)
  return row !== undefined && row[headerLengthIn(row)] === 1
}

/** Reads a header's row, unless its first part shows that it has no annex. */
function readAnnexedRow(tx: Gets, number: number): Uint8Array | undefined {
  const first = tx.get('headers', partKey(u32(number), 0))
  if (first === undefined) return undefined
  if (first.length === PART_BYTES) return getParts(tx, 'headers', u32(number))
  return headerLengthIn(first) < first.length ? first : undefined
}

/** Returns a copy of a block's 32-byte hash. */
export function readBlockHash(tx: Gets, number: number): Uint8Array | undefined {
  return tx.get('blockHashes', partKey(u32(number), 0))?.slice(0, HASH_BYTES)
}

/** Reads a block's transaction hashes, concatenated in order. */
export function readJoinedHashes(tx: Gets, number: number): Uint8Array | undefined {
  return getParts(tx, 'blockHashes', u32(number))?.subarray(HASH_BYTES)
}

export function readTransactionHashes(tx: Gets, number: number): Hash32[] | undefined {
  const bytes = readJoinedHashes(tx, number)

  if (bytes === undefined) return undefined
  const hashes: Hash32[] = []
  for (let at = 0; at < bytes.length; at += 32) hashes.push(bytes.subarray(at, at + 32))
  return hashes
}

export function readNumber(tx: Gets, hash: BlockHash): number | undefined {
  const row = tx.get('hashes', fromHex(hash))
  return row && getU32(row, 0)
}

export function readReceiptRows(tx: Gets, number: number, compress: Compressor): ReceiptRow[] | undefined {
  const bytes = readReceiptList(tx, number, compress)
  return bytes && decodeReceipts(bytes)
}

/**
 * Reads one receipt. A large body records where each group of 32 receipts starts, so that only that group is
 * read.
 */
export function readReceiptRow(
  tx: Gets,
  { number, index }: { readonly number: number; readonly index: number },
  compress: Compressor,
): ReturnType<typeof decodeReceipt> {
  const group = locateReceipts(tx, number, Math.floor(index / GROUP_TRANSACTIONS))
  if (group === undefined) {
    const list = readReceiptList(tx, number, compress)
    return list && decodeReceipt(list, FIRST_RECEIPT, index)
  }

  const { at, to, firstLogIndex, gasBefore } = group
  const bytes = getRange(tx, 'receipts', u32(number), {
    from: PACK_PREFIX_BYTES + at,
    to: PACK_PREFIX_BYTES + to,
  })
  return decodeReceipt(bytes, { at: 0, firstLogIndex, gasBefore }, index % GROUP_TRANSACTIONS)
}

/** Reads the encoded list of all receipts of a block. */
export function readReceiptList(tx: Gets, number: number, compress: Compressor): Uint8Array | undefined {
  const bytes = getParts(tx, 'receipts', u32(number))
  return bytes && unpack(bytes, compress)
}

function readTransactionHash(tx: Gets, number: number, index: number): Hash32 {
  const from = HASH_BYTES * (index + 1)
  return getRange(tx, 'blockHashes', u32(number), { from, to: from + HASH_BYTES })
}

/**
 * Reads the hashes of a block and its transactions. It caches the last row, so that neighbouring hashes share
 * one read.
 */
export class BlockHashes {
  readonly #tx: Gets
  readonly #number: number
  /** The number of the cached `#part`, or -1 before the first read. */
  #at = -1
  #part: Uint8Array | undefined

  constructor(tx: Gets, number: number) {
    this.#tx = tx
    this.#number = number
  }

  /** Returns the block's own hash, or undefined if the block is not stored. */
  block(): Uint8Array | undefined {
    return this.#hash(0)
  }

  transaction(index: number): Hash32 | undefined {
    return this.#hash(HASH_BYTES * (index + 1))
  }

  #hash(at: number): Uint8Array | undefined {
    const wanted = Math.floor(at / PART_BYTES)
    if (wanted !== this.#at) {
      this.#part = this.#tx.get('blockHashes', partKey(u32(this.#number), wanted))?.slice()
      this.#at = wanted
    }

    const from = at % PART_BYTES
    return this.#part && this.#part.length > from ? this.#part.subarray(from, from + HASH_BYTES) : undefined
  }
}

/** Reads a block's timestamp in seconds. */
export function readTimestamp(tx: Gets, number: number): number | undefined {
  const rlp = tx.get('headers', partKey(u32(number), 0))
  return rlp && timestampIn(rlp)
}

/**
 * Finds a transaction's location among the blocks that `hasBlock` accepts. The filter is needed because a
 * store that has started over at a newer block keeps its old blocks (retained-blocks.ts), and one of those
 * may be on another branch and contain the same transaction.
 */
export function findTransaction(
  tx: Gets,
  hash: Hash32,
  hasBlock: (number: number) => boolean,
): { number: number; index: number } | undefined {
  const locations = tx.get('transactions', hash.slice(0, PREFIX_BYTES))?.slice()
  if (locations === undefined) return undefined

  for (let at = 0; at < locations.length; at += LOCATION_BYTES) {
    const location = { number: getU32(locations, at), index: getU32(locations, at + 4) }
    if (!hasBlock(location.number)) continue
    const found = readTransactionHash(tx, location.number, location.index)
    if (equalBytes(found, hash)) return location
  }
  return undefined
}

/**
 * Adds a transaction's location to the lookup index. The row is a list, because several hashes can share a
 * prefix.
 */
export function addLocation(tx: WriteTx, key: Uint8Array, location: Uint8Array): void {
  if (tx.insert('transactions', key, location)) return

  // Do not add the location twice, because a catch-up that was interrupted writes its blocks again.
  const others = tx.get('transactions', key)?.slice() ?? new Uint8Array()
  for (let at = 0; at < others.length; at += LOCATION_BYTES)
    if (equalBytes(others.subarray(at, at + LOCATION_BYTES), location)) return
  tx.put('transactions', key, concatBytes(others, location))
}

function removeLocation(tx: WriteTx, hash: Hash32, number: number, index: number): void {
  const key = hash.slice(0, PREFIX_BYTES)
  const locations = tx.get('transactions', key)?.slice() ?? new Uint8Array()
  const location = encodeLocation(number, index)
  const kept: Uint8Array[] = []
  for (let at = 0; at < locations.length; at += LOCATION_BYTES) {
    const other = locations.subarray(at, at + LOCATION_BYTES)
    if (!equalBytes(other, location)) kept.push(other)
  }

  if (kept.length === 0) tx.remove('transactions', key)
  else tx.put('transactions', key, concatBytes(...kept))
}

function encodeLocation(number: number, index: number): Uint8Array {
  const location = new Uint8Array(LOCATION_BYTES)
  putU32(location, 0, number)
  putU32(location, 4, index)
  return location
}

/** Returns the key prefix of a log's rows, which has the same layout as a transaction's location. */
function logPrefix(number: number, logIndex: number): Uint8Array {
  return encodeLocation(number, logIndex)
}

/** Formats a block hash as hex, as used in JSON-RPC and block references. */
export function hashText(bytes: Uint8Array): BlockHash {
  return toHex(bytes) as BlockHash
}
