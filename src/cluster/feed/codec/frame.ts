/**
 * Encodes and decodes frames. A frame is one protobuf message. Its transactions, receipts and delta are each
 * a section, which is compressed separately and has its own digest (hash). A long frame is split into parts,
 * each of which is one feed record.
 *
 * Decoding checks all digests, the header hash, the transaction hashes, the access list's hash, and the form
 * and hash of the delta.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { beforeProblem } from '#ethereum/chain/delta/delta-check.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import {
  type BlockFrame,
  type Frame,
  LEVELS,
  type Level,
  SOURCES,
  type Withdrawal,
} from '#ethereum/chain/block/frame.ts'
import { parseClientJson } from '#ethereum/chain/block/client-json.ts'
import { type FlatBlock, flattenBlock } from '#ethereum/chain/block/flat-block.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { decodeAnyReceipt, decodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { hasMessage } from '#ethereum/chain/transaction/system-types.ts'
import { isOpaque, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeAnyTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { ByteList } from '#base/lib/byte-list.ts'
import { concatBytes, equalBytes, fromUtf8, type Hex, releaseIfLong, toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf, unlessFault } from '#base/lib/fault.ts'
import type { FramePart } from '#cluster/feed/records/records.ts'
import { fixed, level, malformed, enumName, enumValue } from './convert.ts'
import { decodeDelta, encodeDelta } from './delta-section.ts'
import {
  BeforeSectionSchema,
  type Frame as FrameMessage,
  FrameSchema,
  ReceiptsSectionSchema,
  type Section,
  TransactionsSectionSchema,
  type Withdrawals,
} from './gen/drover/feed/v1/feed_pb.js'
import { create, fromBinary, toBinary } from './protobuf.ts'
import { type Compressor, type DigestMode, openSection, packSection } from './section.ts'

/** Maximum size of a part's data. It keeps a record below Kafka's default limit of 1 MB. */
export const PART_BYTES_MAX = 900_000

/** Encodes a frame as protobuf, compressing and hashing each section separately (docs/internals/feed.md §2). */
export function encodeFrame(frame: Frame, compressor: Compressor): Uint8Array {
  return encodeFlatFrame(flattenFrame(frame), compressor)
}

/** A frame whose block and receipts are not decoded. */
export interface FlatFrame
  extends Pick<Frame, 'delta' | 'deltaHash' | 'before' | 'accessList' | 'source' | 'level'> {
  readonly block: FlatBlock
}

/** Flattens the block and the receipts of a frame. */
export function flattenFrame(frame: Frame): FlatFrame {
  return { ...frame, block: flattenBlock(frame) }
}

/** Encodes a frame like `encodeFrame`. */
export function encodeFlatFrame(frame: FlatFrame, compressor: Compressor): Uint8Array {
  const { block, delta, before } = frame
  const pack = (raw: Uint8Array) => packSection(raw, compressor) as never
  // Free the largest section at once, unless it is stored uncompressed. A block full of logs has tens of megabytes.
  const packAndRelease = (raw: Uint8Array) => {
    const section = pack(raw)
    if (compressor.codec !== 'stored') releaseIfLong(raw)
    return section
  }

  return toBinary(
    FrameSchema,
    create(FrameSchema, {
      header: block.header.rlp,
      deltaHash: frame.deltaHash,
      source: enumValue(SOURCES, frame.source),
      level: enumValue(LEVELS, frame.level),
      sendersClaimed: block.areSendersClaimed,
      transactions: pack(encodeTransactions(block)),
      receipts: packAndRelease(encodeReceipts(block.receipts)),
      delta: pack(encodeDelta(delta)),
      ommers: block.ommers.map(({ rlp }) => rlp),
      ...(block.withdrawals && { withdrawals: withdrawalFields(block.withdrawals) as never }),
      ...(before && { before: pack(encodeBefore(before)) }),
      withoutRules: block.withoutRules === true,
      ...(block.clientJson && { clientJson: pack(block.clientJson) }),
      extraElements: [...(block.extraElements ?? [])],
      ...(frame.accessList && { accessList: pack(frame.accessList) }),
    }),
  )
}

/** Encodes a block and its receipts as a frame with an empty delta, for snapshots and backfill. */
export function encodeBlockFrame(frame: BlockFrame, compressor: Compressor): Uint8Array {
  const delta = makeDelta({ accounts: [], slots: [], cleared: [], codes: [] })
  return encodeFrame(
    { ...frame, delta, deltaHash: deltaHash(delta), senders: 'claimed', source: 'file', level: 'none' },
    compressor,
  )
}

/**
 * Decodes a frame and verifies its section digests, transaction hashes, code hashes and delta hash.
 *
 * @param digests `covered` skips the section digests, if the caller has already checked the digest of
 *   `bytes`. Hashing the decompressed sections would take longer than the rest of the decoding.
 * @throws Fault codec/malformed, chain/*, compress/damaged
 */
export function decodeFrame(bytes: Uint8Array, compressor: Compressor, digests: DigestMode = 'check'): Frame {
  const message = parse(bytes)

  const delta = decodeDelta(openSection(message.delta, 'delta', compressor, digests))
  const hash = deltaHash(delta)
  if (!equalBytes(hash, message.deltaHash))
    throw malformed(`the delta hashes to ${toHex(hash)}, not to ${toHex(message.deltaHash)}`)

  const { transactions, senders } = decodeTransactions(message, compressor, digests)
  const receipts = decodeReceipts(message, compressor, digests)
  if (receipts.length !== transactions.length)
    throw malformed(`${transactions.length} transactions and ${receipts.length} receipts`)

  if (message.clientJson && !message.withoutRules) throw malformed("a block with rules has the node's JSON")
  const clientJson =
    message.clientJson && openSection(message.clientJson, "node's fields", compressor, digests)

  const header = headerFromRlp(message.header)
  return {
    block: {
      header,
      transactions,
      senders,
      ommers: message.ommers.map(headerFromRlp),
      ...(message.withdrawals && { withdrawals: decodeWithdrawals(message.withdrawals) }),
      ...(message.extraElements.length > 0 && { extraElements: message.extraElements.map(checkedRlp) }),
    },
    receipts,
    delta,
    deltaHash: hash,
    ...(message.before && {
      before: decodeBefore(openSection(message.before, 'values before', compressor, digests), delta),
    }),
    ...(message.accessList && { accessList: openAccessList(message.accessList, header, compressor) }),
    senders: message.sendersClaimed ? 'claimed' : 'recovered',
    source: enumName(SOURCES, message.source, 'source'),
    level: level(message.level),
    ...(message.withoutRules && { withoutRules: true }),
    ...(clientJson && { clientJson: parseClientJson(fromUtf8(clientJson), transactions.length) }),
  }
}

/** Decompresses a block access list, and throws unless it is the one that the header commits to. */
function openAccessList(
  section: Section,
  { blockAccessListHash }: Header,
  compressor: Compressor,
): Uint8Array {
  if (blockAccessListHash === undefined || !equalBytes(section.digest, blockAccessListHash))
    throw malformed('the header does not commit to the access list')
  return openSection(section, 'entries of the access list', compressor, 'check')
}

/** Returns `bytes`, and throws if they are not valid RLP. */
function checkedRlp(bytes: Uint8Array): Uint8Array {
  decodeRlp(bytes)
  return bytes
}

/** The identity of a frame, which each of its parts contains. */
export interface FrameIdentity {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly deltaHash: Hex
  readonly level: Level
}

/**
 * Splits an encoded frame into parts of `partBytesMax` bytes; the last may be shorter. They must be appended
 * in this order.
 */
export function splitFrame(
  { block, parent, deltaHash: delta, level: proven, bytes }: FrameIdentity & { readonly bytes: Uint8Array },
  partBytesMax: number = PART_BYTES_MAX,
): FramePart[] {
  const frameDigest = frameDigestOf(bytes)
  const count = Math.max(1, Math.ceil(bytes.length / partBytesMax))
  return Array.from({ length: count }, (_, index) => ({
    kind: 'framePart' as const,
    block,
    parent,
    frameDigest,
    deltaHash: delta,
    level: proven,
    index,
    count,
    bytes: bytes.subarray(index * partBytesMax, (index + 1) * partBytesMax),
  }))
}

/** Returns the Keccak-256 hash of an encoded frame. */
export function frameDigestOf(bytes: Uint8Array): Hex {
  return toHex(keccak256(bytes))
}

function parse(bytes: Uint8Array): FrameMessage {
  try {
    return fromBinary(FrameSchema, bytes)
  } catch (cause) {
    throw new Fault('codec/malformed', `a frame is malformed: ${messageOf(cause)}`, {}, { cause })
  }
}

function encodeTransactions({ transactions, hashes, senders }: FlatBlock): Uint8Array {
  const { bytes: raw, lengths } = transactions
  return toBinary(
    TransactionsSectionSchema,
    create(TransactionsSectionSchema, { raw, lengths: [...lengths], hashes, senders }),
  )
}

/** Decodes a frame's transactions and their senders, and checks the transaction hashes. */
function decodeTransactions(
  message: FrameMessage,
  compressor: Compressor,
  digests: DigestMode,
): { transactions: Transaction[]; senders: Uint8Array[] } {
  const section = fromBinary(
    TransactionsSectionSchema,
    openSection(message.transactions, 'transactions', compressor, digests),
  )
  const transactions = splitByLengths(section.raw, section.lengths, 'transactions').map((raw) =>
    decodeAnyTransaction(raw),
  )
  fixed(section.senders, 20 * transactions.length, 'senders')
  fixed(section.hashes, 32 * transactions.length, 'transaction hashes')

  for (const [i, transaction] of transactions.entries()) {
    const hash = section.hashes.subarray(32 * i, 32 * i + 32)
    if (equalBytes(transaction.hash, hash)) continue

    // The hash in the frame is not the hash of the transaction's bytes. That is an error for a type that is
    // known to be hashed that way: with trusted rules any type that this release can decode, and without them
    // only one with a readable recipient, value and input (`hasMessage`). For any other type the chain may
    // define the hash differently, so adopt the one in the frame.
    const isHashKnown = message.withoutRules ? hasMessage(transaction) : !isOpaque(transaction)
    if (isHashKnown) throw malformed(`transaction ${i} does not have the hash in the frame`)
    transactions[i] = { ...transaction, hash }
  }

  return { transactions, senders: transactions.map((_, i) => section.senders.subarray(20 * i, 20 * i + 20)) }
}

function encodeReceipts({ bytes: encoded, lengths }: ByteList): Uint8Array {
  return toBinary(ReceiptsSectionSchema, create(ReceiptsSectionSchema, { encoded, lengths: [...lengths] }))
}

function decodeReceipts(
  message: FrameMessage,
  compressor: Compressor,
  digests: DigestMode,
): Frame['receipts'] {
  const section = fromBinary(
    ReceiptsSectionSchema,
    openSection(message.receipts, 'receipts', compressor, digests),
  )

  return splitByLengths(section.encoded, section.lengths, 'receipts').map((raw) => {
    if (message.withoutRules) return decodeAnyReceipt(raw)

    // Fall back to the lenient decoder, because the master may know a fork that this release does not.
    return unlessFault(() => decodeReceipt(raw)) ?? decodeAnyReceipt(raw)
  })
}

/** Splits `bytes` into consecutive views of the given lengths, which must cover them exactly. */
function splitByLengths(bytes: Uint8Array, lengths: readonly number[], what: string): Uint8Array[] {
  let at = 0
  const pieces = lengths.map((length) => {
    const from = at
    at += length
    return bytes.subarray(from, at)
  })

  if (at !== bytes.length)
    throw malformed(`the ${what} are ${bytes.length} bytes, but their lengths add up to ${at}`)
  return pieces
}

/** Encodes the `before` section, which has the values that the delta replaces. */
function encodeBefore({ exists, nonces, balances, codeHashes, slotValues }: ValuesBefore): Uint8Array {
  return toBinary(
    BeforeSectionSchema,
    create(BeforeSectionSchema, {
      accountExists: exists,
      accountNonces: nonces,
      accountBalances: balances,
      accountCodeHashes: codeHashes,
      slotValues,
    }),
  )
}

/** Decodes the `before` section, and checks that its rows match those of `delta`. */
function decodeBefore(bytes: Uint8Array, delta: Delta): ValuesBefore {
  const message = fromBinary(BeforeSectionSchema, bytes)
  const before: ValuesBefore = {
    exists: message.accountExists,
    nonces: message.accountNonces,
    balances: message.accountBalances,
    codeHashes: message.accountCodeHashes,
    slotValues: message.slotValues,
  }

  const problem = beforeProblem(before, delta)
  if (problem !== undefined) throw malformed(`the state values before the block are invalid: ${problem}`)
  return before
}

/** Converts withdrawals to the columns of their protobuf message. */
function withdrawalFields(withdrawals: readonly Withdrawal[]): object {
  return {
    indexes: withdrawals.map(({ index }) => index),
    validatorIndexes: withdrawals.map(({ validatorIndex }) => validatorIndex),
    addresses: concatBytes(...withdrawals.map(({ address }) => address)),
    amounts: withdrawals.map(({ amount }) => amount),
  }
}

function decodeWithdrawals({ indexes, validatorIndexes, addresses, amounts }: Withdrawals): Withdrawal[] {
  if (validatorIndexes.length !== indexes.length || amounts.length !== indexes.length)
    throw malformed('the columns of withdrawals have different lengths')
  fixed(addresses, 20 * indexes.length, 'withdrawal addresses')

  return indexes.map((index, i) => ({
    index,
    validatorIndex: validatorIndexes[i] as bigint,
    address: addresses.subarray(20 * i, 20 * i + 20),
    amount: amounts[i] as bigint,
  }))
}
