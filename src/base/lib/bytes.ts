/**
 * Byte array, hex and UTF-8 utilities that do not depend on Node's Buffer. Hex is lower case with a 0x
 * prefix, as in JSON-RPC.
 */
import { assert } from './assert.ts'

export type Hex = `0x${string}`

const DIGITS = '0123456789abcdef'
/** Character codes of the digits. */
const CODES = Uint8Array.from(DIGITS, (digit) => digit.charCodeAt(0))
/** The character codes of the prefix `0x`. */
const CODE_OF_0 = 48
const CODE_OF_X = 120

/** The value of each ASCII character as a hex digit, or -1 if it is none. */
const VALUES = new Int8Array(128).fill(-1)
for (let i = 0; i < 16; i++) {
  VALUES[DIGITS.charCodeAt(i)] = i
  VALUES[DIGITS.toUpperCase().charCodeAt(i)] = i
}

/**
 * The longest input that is converted with `String.fromCharCode`, which is slow with many arguments. Longer
 * input uses TextDecoder.
 */
const SHORT_HEX_BYTES_MAX = 64
/** One reusable array of character codes for each input length. */
const SHORT_CODES: number[][] = []
for (let length = 0; length <= SHORT_HEX_BYTES_MAX; length++)
  SHORT_CODES.push([CODE_OF_0, CODE_OF_X, ...new Array<number>(2 * length).fill(0)])
/** The same for `toOddHex`, whose output has one digit less. */
const ODD_CODES = SHORT_CODES.map((codes) => codes.slice(0, -1))

/** Encodes `bytes[from..to)` as 0x-prefixed hex, two digits per byte. */
export function toHex(bytes: Uint8Array, from = 0, to = bytes.length): Hex {
  if (to - from > SHORT_HEX_BYTES_MAX) return longHex(bytes, from, to)

  // Build the string from character codes. V8 would have to flatten a concatenated string when it is first
  // compared or looked up, which happens to every hash.
  const codes = SHORT_CODES[to - from] as number[]
  for (let i = from, at = 2; i < to; i++) {
    const byte = bytes[i] as number
    codes[at++] = CODES[byte >> 4] as number
    codes[at++] = CODES[byte & 15] as number
  }
  return String.fromCharCode.apply(null, codes) as Hex
}

/** Encodes 1 to 64 bytes like {@link toHex}, but omits the first digit. */
export function toOddHex(bytes: Uint8Array, from: number, to: number): Hex {
  // Start one character early, so that the first digit lands on the `x` of the prefix, which is then restored.
  const codes = ODD_CODES[to - from] as number[]
  for (let i = from, at = 1; i < to; i++) {
    const byte = bytes[i] as number
    codes[at++] = CODES[byte >> 4] as number
    codes[at++] = CODES[byte & 15] as number
  }
  codes[1] = CODE_OF_X
  return String.fromCharCode.apply(null, codes) as Hex
}

/**
 * A scratch buffer for long hex, which is converted one pair of ASCII digits at a time. It fits the hex of 32
 * KiB.
 */
const pairs = new Uint16Array(32_768)
const pairBytes = new Uint8Array(pairs.buffer)
/** The two lower-case digits of each byte, as one element of `pairs`. */
const PAIR_OF_BYTE = new Uint16Array(256)
/** The byte for each element of `pairs`, or -1 for two characters that are not both hex digits. */
const BYTE_OF_PAIR = new Int16Array(65_536).fill(-1)
for (const high of `ABCDEF${DIGITS}`)
  for (const low of `ABCDEF${DIGITS}`) {
    pairBytes.set([high.charCodeAt(0), low.charCodeAt(0)])
    const byte = Number.parseInt(high + low, 16)
    BYTE_OF_PAIR[pairs[0] as number] = byte
    PAIR_OF_BYTE[byte] = pairs[0] as number // the lower-case digits come last, so they win
  }

function longHex(bytes: Uint8Array, from: number, to: number): Hex {
  const count = 1 + to - from
  const out = count <= pairs.length ? pairs : new Uint16Array(count)
  for (let i = from, at = 1; i < to; i++, at++) out[at] = PAIR_OF_BYTE[bytes[i] as number] as number

  const ascii = new Uint8Array(out.buffer, 0, 2 * count)
  ascii[0] = CODE_OF_0
  ascii[1] = CODE_OF_X
  return decoder.decode(ascii) as Hex
}

/**
 * Decodes 0x-prefixed hex of even length. Returns undefined for any other text.
 *
 * @param allocate provides the output array
 */
export function tryFromHex(text: string, allocate?: (length: number) => Uint8Array): Uint8Array | undefined {
  if (text.length % 2 !== 0 || !text.startsWith('0x')) return undefined
  const length = text.length / 2 - 1
  const out = allocate?.(length) ?? new Uint8Array(length)
  if (length > SHORT_HEX_BYTES_MAX) return decodeLongHex(text, out) ? out : undefined

  for (let i = 0; i < length; i++) {
    const high = VALUES[text.charCodeAt(2 + 2 * i)] ?? -1
    const low = VALUES[text.charCodeAt(3 + 2 * i)] ?? -1
    if ((high | low) < 0) return undefined
    out[i] = (high << 4) | low
  }

  return out
}

/**
 * Decodes 0x-prefixed hex into `out`, and returns false if it has an invalid digit. It copies the text into a
 * buffer first, which is several times faster than calling `charCodeAt`.
 */
function decodeLongHex(text: string, out: Uint8Array): boolean {
  // The bitwise OR of all bytes, which turns negative at the first invalid pair.
  let signs = 0
  for (let at = 0; 2 + 2 * at < text.length;) {
    const digits = text.slice(2 + 2 * at, 2 + 2 * at + pairBytes.length)
    if (encoder.encodeInto(digits, pairBytes).read !== digits.length) return false
    for (let i = 0, count = digits.length / 2; i < count; i++, at++) {
      const byte = BYTE_OF_PAIR[pairs[i] as number] as number
      signs |= byte
      out[at] = byte
    }
  }
  return signs >= 0
}

/** Decodes 0x-prefixed hex that is known to be well formed. Use {@link tryFromHex} for untrusted input. */
export function fromHex(text: string): Uint8Array {
  const bytes = tryFromHex(text)
  if (bytes === undefined) assert(false, `expected 0x and an even number of hex digits: ${text.slice(0, 20)}`)
  return bytes
}

/** Returns true if both arrays have the same content. Not constant-time. */
export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

/**
 * Compares two arrays lexicographically; a prefix sorts first. Returns a negative number, zero or a positive
 * number.
 */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const n = Math.min(a.length, b.length)
  for (let i = 0; i < n; i++) {
    const d = (a[i] as number) - (b[i] as number)
    if (d !== 0) return d
  }
  return a.length - b.length
}

/** Lists up to this length are sorted by insertion, which saves setting up V8's sort. */
const INSERTION_SORT_MAX = 8

/**
 * Returns a stably sorted copy, like `toSorted`, but faster for short lists such as the keys that one
 * transaction changes.
 */
export function sortedBy<T>(items: readonly T[], compare: (a: T, b: T) => number): T[] {
  if (items.length > INSERTION_SORT_MAX) return items.toSorted(compare)
  const sorted: T[] = []
  for (const item of items) {
    let at = sorted.length
    for (; at > 0 && compare(sorted[at - 1] as T, item) > 0; at--) sorted[at] = sorted[at - 1] as T
    sorted[at] = item
  }
  return sorted
}

/** Concatenates arrays into a new one. */
export function concatBytes(...parts: readonly Uint8Array[]): Uint8Array {
  return joinInto(new Uint8Array(lengthOf(parts)), parts)
}

/** Concatenates arrays into a {@link shortLived} array. */
export function shortLivedJoin(parts: readonly Uint8Array[]): Uint8Array {
  return joinInto(shortLived(lengthOf(parts)), parts)
}

function lengthOf(parts: readonly Uint8Array[]): number {
  let length = 0
  for (const part of parts) length += part.length
  return length
}

function joinInto(out: Uint8Array, parts: readonly Uint8Array[]): Uint8Array {
  let at = 0
  for (const part of parts) {
    out.set(part, at)
    at += part.length
  }
  return out
}

/** Decodes an unsigned big-endian integer of any length. */
export function bigintFrom(bytes: Uint8Array): bigint {
  let from = 0
  while (from < bytes.length && bytes[from] === 0) from++
  if (bytes.length - from > 2 * SAFE_BYTES) return BigInt(toHex(bytes, from))

  // Convert a short integer as two numbers of up to 48 bits, which avoids parsing hex.
  const middle = Math.max(from, bytes.length - SAFE_BYTES)
  const low = BigInt(numberFrom(bytes, middle, bytes.length))
  return middle === from ? low : (BigInt(numberFrom(bytes, from, middle)) << 48n) | low
}

/** The length up to which every integer is exact as a number. */
const SAFE_BYTES = 6

function numberFrom(bytes: Uint8Array, from: number, to: number): number {
  let value = 0
  for (let i = from; i < to; i++) value = 256 * value + (bytes[i] as number)
  return value
}

/** Encodes an unsigned integer as exactly `length` big-endian bytes. The value must fit. */
export function bigintTo(value: bigint, length: number): Uint8Array {
  assert(value >= 0n, 'only unsigned integers are encoded')

  const out = new Uint8Array(length)

  // Write 64 bits at a time, from the least significant end. Bytes that do not fit must be zero.
  for (let left = value, at = length - 1; left !== 0n; left >>= 64n) {
    limb.setBigUint64(0, left, true)
    for (let i = 0; i < 8; i++, at--) {
      if (at >= 0) out[at] = limb.getUint8(i)
      else if (limb.getUint8(i) !== 0) assert(false, `${value} fits in ${length} bytes`)
    }
  }
  return out
}

/** A scratch buffer that splits 64 bits of a bigint into bytes. */
const limb = new DataView(new ArrayBuffer(8))

/**
 * Strips the leading zero bytes of a big-endian integer. Returns the input or a copy, never a view, because a
 * view would force V8 to move a short array off its heap.
 */
export function trimZeros(bytes: Uint8Array, from = 0, to = bytes.length): Uint8Array {
  let i = from
  while (i < to && bytes[i] === 0) i++
  return to - i === bytes.length ? bytes : bytes.slice(i, to)
}

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** Encodes a string as UTF-8. */
export function utf8(text: string): Uint8Array {
  return encoder.encode(text)
}

/** Writes a string into `out`, which has a byte for each character. Returns false unless the string is ASCII. */
export function tryAsciiInto(text: string, out: Uint8Array): boolean {
  return encoder.encodeInto(text, out).read === text.length
}

/** Encodes a string as UTF-8 into a {@link shortLived} array. */
export function shortLivedUtf8(text: string): Uint8Array {
  const out = shortLived(text.length)
  if (text.length > HEAP_BYTES_MAX) return tryAsciiInto(text, out) ? out : utf8(text)

  // Copy a short string by hand, because the encoder would move its array off V8's heap.
  let allBits = 0
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i)
    out[i] = code
    allBits |= code
  }

  const isAscii = allBits < 128
  return isAscii ? out : utf8(text)
}

/**
 * Decodes UTF-8 strictly.
 *
 * @throws TypeError if the bytes are not valid UTF-8
 */
export function fromUtf8(bytes: Uint8Array): string {
  return decoder.decode(bytes)
}

/**
 * A sequence of strings and byte arrays to be sent in order without concatenating them. Strings are sent as
 * UTF-8.
 */
export type ByteParts = readonly (string | Uint8Array)[]

/** Returns the total length of the parts, counting characters for strings and bytes for arrays. */
export function sizeOf(parts: ByteParts): number {
  return parts.reduce((sum, { length }) => sum + length, 0)
}

/** Concatenates the parts into one array, encoding strings as UTF-8. */
export function joinParts(parts: ByteParts): Uint8Array {
  return concatBytes(...parts.map((part) => (typeof part === 'string' ? utf8(part) : part)))
}

/**
 * Frees an array's memory immediately by detaching its buffer, which leaves the array empty. The buffer is
 * outside V8's heap and could otherwise wait a long time for a garbage collection. The array must span its
 * whole buffer.
 */
export function release({ buffer, byteLength }: Uint8Array): void {
  assert(buffer.byteLength === byteLength, 'a released array spans its whole buffer')
  ;(buffer as ArrayBuffer).transfer(0)
}

/**
 * The length from which `releaseIfLong` frees an array. It exceeds the 32 KiB buffers that `shortLived`
 * arrays share, so no shared buffer is freed.
 */
const LONG_BYTES_MIN = 256 * 1024

/**
 * Frees the whole buffer of an array of 256 KiB or more, and leaves a shorter array alone. The caller must
 * own the buffer. In a bulk transfer, V8 would otherwise start a full garbage collection after every 64 MB of
 * such buffers.
 */
export function releaseIfLong({ buffer, length }: Uint8Array): void {
  if (length >= LONG_BYTES_MIN) release(new Uint8Array(buffer))
}

/** V8 keeps arrays up to this length in its own heap, where they are cheap. */
const HEAP_BYTES_MAX = 64
const SLAB_BYTES = 32_768
let slab = new ArrayBuffer(0)
let slabLeft = 0

/**
 * Allocates a zeroed array within a *slab*, a larger buffer that many arrays share. That is several times
 * cheaper than `new Uint8Array(length)`. Do not retain the array or send it to another thread, because the
 * whole slab goes with it.
 */
export function shortLived(length: number): Uint8Array {
  if (length <= HEAP_BYTES_MAX || length > SLAB_BYTES / 8) return new Uint8Array(length)

  if (length > slabLeft) {
    slab = new ArrayBuffer(SLAB_BYTES)
    slabLeft = SLAB_BYTES
  }
  slabLeft -= length
  return new Uint8Array(slab, slabLeft, length)
}

/**
 * Copies `length` bytes starting at `from`, which must all be within the array. Faster than `slice` for short
 * lengths.
 */
export function copyOf(bytes: Uint8Array, from: number, length: number): Uint8Array {
  if (length > HEAP_BYTES_MAX) return bytes.slice(from, from + length)
  const copy = new Uint8Array(length)
  for (let i = 0; i < length; i++) copy[i] = bytes[from + i] as number
  return copy
}

/** Copies `bytes` into a {@link shortLived} array. */
export function shortLivedCopy(bytes: Uint8Array): Uint8Array {
  const copy = shortLived(bytes.length)
  copy.set(bytes)
  return copy
}
