/**
 * Recursive Length Prefix (Yellow Paper appendix B), strict: only the canonical encoding of an item is
 * accepted, because hashes and roots are computed over these bytes.
 */
import { shortLived } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** Bytes, or a list of items. */
export type RlpItem = Uint8Array | readonly RlpItem[]

/** Maximum nesting depth of lists. An Ethereum block needs five levels. */
const DEPTH_MAX = 16

/** Limits for decoding one item. A list of small items takes a hundred times its encoded size in memory. */
export interface RlpLimits {
  readonly bytesMax: number
  readonly itemsMax: number
}

/**
 * Returns the default limits for an input. They grow with the input, because on some chains only gas limits
 * the size of a block or receipt. They allow one item for every 6 bytes, which is as dense as a valid receipt
 * gets: an empty log has 4 items in 24 bytes.
 */
function limitsFor({ length }: Uint8Array): RlpLimits {
  return { bytesMax: length, itemsMax: Math.max(2_000_000, Math.ceil(length / 6)) }
}

/** Encodes an item as RLP into a new array. */
export function encodeRlp(item: RlpItem): Uint8Array {
  const out = new Uint8Array(encodedLength(item))
  write(item, out, 0)
  return out
}

/**
 * Encodes an item into a {@link shortLived} array, which is part of a shared buffer and must not be kept. Use
 * it for RLP that is hashed or copied immediately.
 */
export function shortLivedRlp(item: RlpItem): Uint8Array {
  const out = shortLived(encodedLength(item))
  write(item, out, 0)
  return out
}

/**
 * Encodes a typed envelope (EIP-2718): `type ‖ RLP`, or the RLP alone for type 0.
 *
 * @param allocate returns the output array of the requested length
 */
export function typedRlp(type: number, item: RlpItem, allocate: (length: number) => Uint8Array): Uint8Array {
  const from = type === 0 ? 0 : 1
  const out = allocate(from + encodedLength(item))
  out[0] = type
  write(item, out, from)
  return out
}

/**
 * Decodes one RLP item. Its byte strings are views of the input, not copies.
 *
 * @throws Fault chain/rlp unless the bytes are exactly one canonical item within the limits
 */
export function decodeRlp(bytes: Uint8Array, limits: RlpLimits = limitsFor(bytes)): RlpItem {
  const { item, end } = decodeRlpAt(bytes, 0, limits)
  if (end !== bytes.length) throw malformed('trailing bytes after the item', end)
  return item
}

/**
 * Decodes the item at offset `at` and returns it with its end offset. Used for files of concatenated blocks.
 *
 * @throws Fault chain/rlp
 */
export function decodeRlpAt(bytes: Uint8Array, at: number, limits: RlpLimits = limitsFor(bytes)): ItemAt {
  const limit = Math.min(bytes.length, at + limits.bytesMax)
  const reading = { bytes, itemsLeft: limits.itemsMax, end: at }
  const item = read(reading, at, limit, 0)
  return { item, end: reading.end }
}

export interface ItemAt {
  readonly item: RlpItem
  readonly end: number
}

/** Returns whether an item is a list. `Array.isArray` is cheaper than `instanceof Uint8Array`. */
const isList = Array.isArray as (item: RlpItem) => item is readonly RlpItem[]

function payloadLength(list: readonly RlpItem[]): number {
  let length = 0
  for (let i = 0; i < list.length; i++) length += encodedLength(list[i] as RlpItem)
  return length
}

function encodedLength(item: RlpItem): number {
  if (isList(item)) return withPrefix(payloadLength(item))
  return item.length === 1 && (item[0] as number) < 0x80 ? 1 : withPrefix(item.length)
}

function withPrefix(length: number): number {
  return length < 56 ? 1 + length : 1 + bytesOf(length) + length
}

/** Returns the number of bytes needed to write a length. */
function bytesOf(length: number): number {
  if (length < 0x100) return 1
  if (length < 0x10000) return 2
  if (length < 0x1000000) return 3
  return 4
}

/**
 * Maximum length of a byte string that is copied in a loop. Up to this length, a loop costs less than `set`.
 */
const LOOPED_BYTES_MAX = 20

/** Writes an item to `out` at offset `at`, and returns the offset after it. */
function write(item: RlpItem, out: Uint8Array, at: number): number {
  if (isList(item)) {
    let to = writePrefix(0xc0, payloadLength(item), out, at)
    for (let i = 0; i < item.length; i++) to = write(item[i] as RlpItem, out, to)
    return to
  }

  const { length } = item
  const from = length === 1 && (item[0] as number) < 0x80 ? at : writePrefix(0x80, length, out, at)
  if (length > LOOPED_BYTES_MAX) out.set(item, from)
  else for (let i = 0; i < length; i++) out[from + i] = item[i] as number
  return from + length
}

function writePrefix(base: number, length: number, out: Uint8Array, at: number): number {
  if (length < 56) {
    out[at] = base + length
    return at + 1
  }

  const n = bytesOf(length)
  out[at] = base + 55 + n
  for (let i = 0; i < n; i++) out[at + 1 + i] = (length >>> (8 * (n - 1 - i))) & 0xff
  return at + 1 + n
}

interface DecodeState {
  readonly bytes: Uint8Array
  /** The end of the last item. */
  end: number
  itemsLeft: number
}

/** Decodes the item at `at`, which must end by `limit`, and sets `reading.end` to the offset after it. */
function read(reading: DecodeState, at: number, limit: number, depth: number): RlpItem {
  const { bytes } = reading
  const prefix = bytes[at]
  if (prefix === undefined || at >= limit) throw malformed('unexpected end of input', at)
  if (--reading.itemsLeft < 0) throw malformed('too many items', at)

  if (prefix < 0x80) {
    reading.end = at + 1
    return bytes.subarray(at, at + 1)
  }

  const hasItems = prefix >= 0xc0
  const code = prefix - (hasItems ? 0xc0 : 0x80)
  const from = at + 1 + (code < 56 ? 0 : code - 55)
  const end = from + (code < 56 ? code : readLength(bytes, at, limit, code))
  if (end > limit) throw malformed('item exceeds its list or the size limit', at)
  reading.end = end

  if (!hasItems) {
    if (end === from + 1 && (bytes[from] as number) < 0x80)
      throw malformed('single byte below 0x80 has a length prefix', at)
    return bytes.subarray(from, end)
  }

  if (depth >= DEPTH_MAX) throw malformed(`lists nest deeper than ${DEPTH_MAX}`, at)
  const children: RlpItem[] = []
  for (let next = from; next < end; next = reading.end) children.push(read(reading, next, end, depth + 1))
  reading.end = end
  return children
}

/** Reads the length after the prefix of a long item. The prefix contains only the number of length bytes. */
function readLength(bytes: Uint8Array, at: number, limit: number, code: number): number {
  const n = code - 55
  if (n > 4 || at + 1 + n > limit) throw malformed('length is truncated or longer than 4 bytes', at)

  let length = 0
  for (let i = 0; i < n; i++) length = length * 256 + (bytes[at + 1 + i] as number)
  if (length < 56 || bytesOf(length) !== n) throw malformed('length is not minimally encoded', at)
  return length
}

function malformed(what: string, at: number): Fault {
  return new Fault('chain/rlp', `invalid RLP: ${what} (at byte ${at})`, { at })
}
