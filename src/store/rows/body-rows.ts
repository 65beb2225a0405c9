/**
 * Stores block bodies. Transactions are compressed in groups, so that reading one decompresses only a few
 * others. Each group is encoded as a body of its own, and the last group includes the ommers and withdrawals.
 *
 *     value = provenance 35 ‖ 0xff ‖ group count 4 ‖ offset of each group and of the end, 4 each ‖ groups
 *
 * A small body is `provenance 35 ‖ its only group`.
 */
import { type Block, type Frame, LEVELS, SOURCES } from '#chain/block/frame.ts'
import { assert } from '#lib/assert.ts'
import { concatBytes } from '#lib/bytes.ts'
import type { Compressor } from '#io/compress.ts'
import type { ReadTx } from '#io/storage/key-value.ts'
import { type Body, decodeBody, encodeBody } from '#store/codec/body.ts'
import { ByteReader, getU32, u32 } from '#store/codec/bytes.ts'
import { getParts, getRange, partKey } from '#store/parts.ts'
import type { Status } from '#store/meta.ts'

export const GROUP_TRANSACTIONS = 32

const CODECS = ['stored', 'zstd'] as const
const PROVENANCE_BYTES = 35
/** Marks a body with several groups. It takes the position of the codec byte. */
const GROUPED = 0xff
const OFFSETS_AT = PROVENANCE_BYTES + 5

type Gets = Pick<ReadTx, 'get'>

/** The parts of a body that have one entry for each transaction. */
export interface Group<T = Uint8Array> extends Pick<Body, 'senders' | 'annexes'> {
  readonly transactions: readonly T[]
}

/** Facts about a frame that are stored so that undo can return the original frame. */
export type Provenance = Pick<Frame, 'senders' | 'source' | 'level' | 'deltaHash'>

export function bodyValue(
  frame: Provenance & { readonly block: Block & Pick<Body, 'annexes'> },
  compress: Compressor,
): Uint8Array {
  const { block } = frame
  const count = Math.max(1, Math.ceil(block.transactions.length / GROUP_TRANSACTIONS))
  const groups = Array.from({ length: count }, (_, i) => {
    const rest = i === count - 1 ? block : { header: block.header, ommers: [] }
    return pack(encodeBody({ ...rest, ...groupOf(block, i) }), compress)
  })
  if (count === 1) return concatBytes(encodeProvenance(frame), ...groups)
  let at = OFFSETS_AT + 4 * (count + 1)
  const offsets = [at, ...groups.map(({ length }) => (at += length))]
  return concatBytes(
    encodeProvenance(frame),
    Uint8Array.of(GROUPED),
    u32(count),
    ...offsets.map(u32),
    ...groups,
  )
}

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

/** Implements `Snapshot.isInGap`. */
export function isInGap(tx: Gets, { healingTo }: Pick<Status, 'healingTo'>, number: number): boolean {
  return number <= healingTo && readProvenance(tx, number)?.level === 'healing'
}

/** Implements `Snapshot.provenance`. */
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
): Group {
  const range = (from: number, to: number): Uint8Array => getRange(tx, 'bodies', u32(number), { from, to })
  const head = range(PROVENANCE_BYTES, OFFSETS_AT)
  const isGrouped = head[0] === GROUPED
  if (group >= (isGrouped ? getU32(head, 1) : 1)) return { senders: [], transactions: [] }
  if (!isGrouped) return decodeBody(readGroups(tx, number, compress)[0] as Uint8Array)
  const offsets = range(OFFSETS_AT + 4 * group, OFFSETS_AT + 4 * group + 8)
  return decodeBody(unpack(range(getU32(offsets, 0), getU32(offsets, 4)), compress))
}

export function groupOf<T>({ senders, transactions, annexes }: Group<T>, group: number): Group<T> {
  const [from, to] = [group * GROUP_TRANSACTIONS, (group + 1) * GROUP_TRANSACTIONS]
  return {
    senders: senders.slice(from, to),
    transactions: transactions.slice(from, to),
    ...(annexes && { annexes: annexes.slice(from, to) }),
  }
}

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
  assert(source !== undefined && level !== undefined, 'a stored block must have a known source and level')
  return { senders, source, level, deltaHash: from.raw(32) }
}

/** Compresses bytes, if `compress` is given, into `codec 1 ‖ raw length 4 ‖ bytes`. */
export function pack(raw: Uint8Array, compress?: Compressor): Uint8Array {
  const bytes = compress?.compress(raw) ?? raw
  return concatBytes(Uint8Array.of(CODECS.indexOf(compress?.codec ?? 'stored')), u32(raw.length), bytes)
}

export function unpack(packed: Uint8Array, compress: Compressor): Uint8Array {
  const codec = CODECS[packed[0] as number]
  assert(codec !== undefined, 'a packed row must have a known codec')
  return compress.decompress(codec, packed.subarray(5), getU32(packed, 1))
}
