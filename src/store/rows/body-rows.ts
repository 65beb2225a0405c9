/**
 * Stores block bodies. Transactions are compressed in *groups* of 32, so that reading one decompresses only
 * its own group. Each group is encoded as a body of its own. The last group has the ommers and withdrawals,
 * and no transactions. The *index* has what would otherwise take a pass over the whole block, and the
 * *provenance* records how the block's frame was derived and verified. With sizes in bytes:
 *
 *     value = provenance 35 ‖ 0xff ‖ group count 4 ‖ offset of each group and of the end, 4 each ‖ index ‖ groups
 *     index = transaction count 4 ‖ block size 4 ‖ position of each group's first receipt
 *     position = offset in the list of receipts 4 ‖ logs before it 4 ‖ gas before it 8
 *
 * A small body is `provenance 35 ‖ its only group`. Earlier releases wrote no index, and had transactions in
 * the last group. Those releases can read this layout too, because they locate the groups by their offsets.
 */
import { type Block, type Frame, LEVELS, SOURCES } from '#ethereum/chain/block/frame.ts'
import { assertStored } from '#base/lib/assert.ts'
import { concatBytes, copyOf } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { type Body, decodeBody, encodeBody } from '#store/codec/body.ts'
import { ByteReader, ByteWriter, getU32, u32 } from '#store/codec/bytes.ts'
import { FIRST_RECEIPT, type ReceiptPosition, skipReceipts } from '#store/codec/receipt.ts'
import { getParts, getRange, partKey } from '#store/parts.ts'
import type { Status } from '#store/meta.ts'
import { blockSize } from './block-size.ts'

export const GROUP_TRANSACTIONS = 32

const CODECS = ['stored', 'zstd'] as const
const PROVENANCE_BYTES = 35
/** The byte that marks a body with several groups. A small body has its codec byte at the same offset. */
const GROUPED = 0xff
/** The offset of the groups' offsets, which follow the `GROUPED` byte and the group count. */
const OFFSETS_AT = PROVENANCE_BYTES + 5
/** The length of the transaction count and the block size at the start of the index. */
const TOTALS_BYTES = 8
/** The length of one receipt position in the index. */
const POSITION_BYTES = 16
/** The length of the codec byte and the raw length, which `pack` puts before the bytes. */
export const PACK_PREFIX_BYTES = 5

type Gets = Pick<ReadTx, 'get'>

/** The parts of a body that have one entry for each transaction. */
export interface Group<T = Uint8Array> extends Pick<Body, 'senders' | 'annexes'> {
  readonly transactions: readonly T[]
}

/** Facts about a frame that are stored so that undo can return the original frame. */
export type Provenance = Pick<Frame, 'senders' | 'source' | 'level' | 'deltaHash'>

/**
 * Encodes the stored value of a block's body.
 *
 * @param receipts the block's encoded list of receipts
 */
export function bodyValue(
  frame: Provenance & { readonly block: Block & Pick<Body, 'annexes'> },
  receipts: Uint8Array,
  compress: Compressor,
): Uint8Array {
  const { block } = frame
  const last = Math.ceil(block.transactions.length / GROUP_TRANSACTIONS)
  if (last <= 1) return concatBytes(encodeProvenance(frame), pack(encodeBody(block), compress))

  // Compress each group of transactions, and add a last, uncompressed group for the rest of the body.
  const groups = Array.from({ length: last }, (_, i) =>
    pack(encodeBody({ header: block.header, ommers: [], ...groupOf(block, i) }), compress),
  )
  groups.push(pack(encodeBody({ ...block, ...groupOf(block, last) })))

  const index = encodeIndex(block, receipts, groups.length)
  let at = indexAt(groups.length) + index.length
  const offsets = [at]
  for (const { length } of groups) {
    at += length
    offsets.push(at)
  }

  return concatBytes(
    encodeProvenance(frame),
    Uint8Array.of(GROUPED),
    u32(groups.length),
    ...offsets.map(u32),
    index,
    ...groups,
  )
}

function encodeIndex(block: Block, receipts: Uint8Array, groupCount: number): Uint8Array {
  const out = new ByteWriter(TOTALS_BYTES + POSITION_BYTES * groupCount)
  out.u32(block.transactions.length)
  out.u32(blockSize({ ...block, transactions: block.transactions.map(({ raw }) => raw) }))

  for (let i = 0, position = FIRST_RECEIPT; i < groupCount; i++) {
    out.u32(position.at)
    out.u32(position.firstLogIndex)
    out.u64(position.gasBefore)
    position = skipReceipts(receipts, position, GROUP_TRANSACTIONS)
  }
  return out.done()
}

/** Returns the offset of the index in a body with this many groups. */
function indexAt(groupCount: number): number {
  return OFFSETS_AT + 4 * (groupCount + 1)
}

/** Returns a reader for `length` bytes of a body's index, or undefined if there is no index or it is shorter. */
function readIndex(
  tx: Gets,
  number: number,
  { at, length }: { readonly at: number; readonly length: number },
): ByteReader | undefined {
  const row = tx.get('bodies', partKey(u32(number), 0))
  if (row?.[PROVENANCE_BYTES] !== GROUPED) return undefined

  // The index ends where the first group starts.
  const from = indexAt(getU32(row, PROVENANCE_BYTES + 1)) + at
  const to = from + length
  if (to > getU32(row, OFFSETS_AT)) return undefined

  const isInFirstRow = to <= row.length
  return new ByteReader(
    isInFirstRow ? copyOf(row, from, length) : getRange(tx, 'bodies', u32(number), { from, to }),
  )
}

/** Reads the totals and the last group of a body, or returns undefined if it has no index. */
export function readBodySummary(
  tx: Gets,
  number: number,
  compress: Compressor,
): { readonly count: number; readonly size: number; readonly last: Body } | undefined {
  const index = readIndex(tx, number, { at: 0, length: TOTALS_BYTES })
  if (index === undefined) return undefined

  const count = index.u32()
  const group = Math.ceil(count / GROUP_TRANSACTIONS)
  return { count, size: index.u32(), last: readGroup(tx, { number, group }, compress) }
}

/** Locates a group's receipts in the block's list, or returns undefined if the index does not have them. */
export function locateReceipts(
  tx: Gets,
  number: number,
  group: number,
): (ReceiptPosition & { readonly to: number }) | undefined {
  // Read the group's position and the first field of the next one, which is where the group's receipts end.
  const index = readIndex(tx, number, {
    at: TOTALS_BYTES + POSITION_BYTES * group,
    length: POSITION_BYTES + 4,
  })
  return index && { at: index.u32(), firstLogIndex: index.u32(), gasBefore: index.u64(), to: index.u32() }
}

/** Reads a whole body with all its groups joined, or returns undefined if it is not stored. */
export function readBody(
  tx: Gets,
  number: number,
  compress: Compressor,
): { readonly body: Body; readonly provenance: Provenance } | undefined {
  const value = getParts(tx, 'bodies', u32(number))
  if (value === undefined) return undefined
  const groups = groupsIn(value, compress).map(decodeBody)

  const joined = (list: keyof Group) =>
    new Array<Uint8Array>().concat(...groups.map((group) => group[list] ?? []))
  const body = {
    ...(groups.at(-1) as Body),
    senders: joined('senders'),
    transactions: joined('transactions'),
    ...(groups[0]?.annexes && { annexes: joined('annexes') }),
  }
  return { body, provenance: decodeProvenance(value) }
}

/**
 * Reports whether a stored block lies in a gap, which the level of its frame shows. No block above
 * `healingTo` does, so those need no read.
 */
export function isInGap(tx: Gets, { healingTo }: Pick<Status, 'healingTo'>, number: number): boolean {
  return number <= healingTo && readProvenance(tx, number)?.level === 'healing'
}

/** Reads the provenance of a block, or returns undefined if its body is not stored. */
export function readProvenance(tx: Gets, number: number): Provenance | undefined {
  const row = tx.get('bodies', partKey(u32(number), 0))
  return row && decodeProvenance(row)
}

/** Reads and decompresses all groups of a block. Each is an encoded body. */
export function readGroups(tx: Gets, number: number, compress: Compressor): Uint8Array[] {
  const value = getParts(tx, 'bodies', u32(number))
  return value === undefined ? [] : groupsIn(value, compress)
}

/** Reads one group of a stored block. The result is empty if `group` is past the last one. */
export function readGroup(
  tx: Gets,
  { number, group }: { readonly number: number; readonly group: number },
  compress: Compressor,
): Body {
  const range = (from: number, to: number): Uint8Array => getRange(tx, 'bodies', u32(number), { from, to })
  const head = range(PROVENANCE_BYTES, OFFSETS_AT)
  const isGrouped = head[0] === GROUPED
  if (group >= (isGrouped ? getU32(head, 1) : 1)) return { senders: [], transactions: [], ommers: [] }

  if (!isGrouped) return decodeBody(readGroups(tx, number, compress)[0] as Uint8Array)
  const offsets = range(OFFSETS_AT + 4 * group, OFFSETS_AT + 4 * group + 8)
  return decodeBody(unpack(range(getU32(offsets, 0), getU32(offsets, 4)), compress))
}

/**
 * Returns one group's share of a block's senders, transactions and annexes (each transaction's extra data, if
 * any).
 */
export function groupOf<T>({ senders, transactions, annexes }: Group<T>, group: number): Group<T> {
  const from = group * GROUP_TRANSACTIONS
  const to = (group + 1) * GROUP_TRANSACTIONS
  return {
    senders: senders.slice(from, to),
    transactions: transactions.slice(from, to),
    ...(annexes && { annexes: annexes.slice(from, to) }),
  }
}

/** Decompresses all groups of a stored body. */
function groupsIn(value: Uint8Array, compress: Compressor): Uint8Array[] {
  if (value[PROVENANCE_BYTES] !== GROUPED) return [unpack(value.subarray(PROVENANCE_BYTES), compress)]
  const offsetOf = (i: number): number => getU32(value, OFFSETS_AT + 4 * i)
  return Array.from({ length: getU32(value, PROVENANCE_BYTES + 1) }, (_, i) =>
    unpack(value.subarray(offsetOf(i), offsetOf(i + 1)), compress),
  )
}

function encodeProvenance({ senders, source, level, deltaHash }: Provenance): Uint8Array {
  return Uint8Array.of(
    senders === 'claimed' ? 1 : 0,
    SOURCES.indexOf(source),
    LEVELS.indexOf(level),
    ...deltaHash,
  )
}

function decodeProvenance(bytes: Uint8Array): Provenance {
  const from = new ByteReader(bytes)
  const senders = from.u8() === 1 ? 'claimed' : 'recovered'
  const source = SOURCES[from.u8()]
  const level = LEVELS[from.u8()]
  assertStored(
    source !== undefined && level !== undefined,
    'a stored block must have a known source and level',
  )
  return { senders, source, level, deltaHash: from.raw(32) }
}

/** Compresses bytes, if `compress` is given, into `codec 1 ‖ raw length 4 ‖ bytes`. */
export function pack(raw: Uint8Array, compress?: Compressor): Uint8Array {
  const bytes = compress?.compress(raw) ?? raw
  return concatBytes(Uint8Array.of(CODECS.indexOf(compress?.codec ?? 'stored')), u32(raw.length), bytes)
}

/** Returns the original bytes of a result of {@link pack}. */
export function unpack(packed: Uint8Array, compress: Compressor): Uint8Array {
  const codec = CODECS[packed[0] as number]
  assertStored(codec !== undefined, 'a packed row must have a known codec')
  return compress.decompress(codec, packed.subarray(PACK_PREFIX_BYTES), getU32(packed, 1))
}
