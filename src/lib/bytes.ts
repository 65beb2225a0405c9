/** Bytes and hex without Node's Buffer, for the pure layers. Hex is lower case with 0x, as in JSON-RPC. */
import { assert } from './assert.ts'

export type Hex = `0x${string}`

const DIGITS = '0123456789abcdef'
/** Character codes of the digits. */
const CODES = Uint8Array.from(DIGITS, (digit) => digit.charCodeAt(0))

const VALUES = new Int8Array(128).fill(-1)
for (let i = 0; i < 16; i++) {
  VALUES[DIGITS.charCodeAt(i)] = i
  VALUES[DIGITS.toUpperCase().charCodeAt(i)] = i
}

/** Longer input is converted with TextDecoder, because String.fromCharCode is slow with many arguments. */
const CALLED_BYTES_MAX = 64
/** One reusable array of character codes for each input length. */
const SHORT_CODES: number[][] = []
for (let length = 0; length <= CALLED_BYTES_MAX; length++)
  SHORT_CODES.push([48, 120, ...new Array<number>(2 * length).fill(0)])
const ODD_CODES = SHORT_CODES.map((codes) => codes.slice(0, -1))

/** `0x` and two digits a byte. */
export function toHex(bytes: Uint8Array, from = 0, to = bytes.length): Hex {
  if (to - from > CALLED_BYTES_MAX) return longHex(bytes, from, to)
  // Not by concatenation: V8 flattens a concatenated string when it is first compared or looked up, as every
  // hash is.
  const codes = SHORT_CODES[to - from] as number[]
  for (let i = from, at = 2; i < to; i++) {
    const byte = bytes[i] as number
    codes[at++] = CODES[byte >> 4] as number
    codes[at++] = CODES[byte & 15] as number
  }
  return String.fromCharCode.apply(null, codes) as Hex
}

/** As `toHex`, but without the first digit. For 1 to 64 bytes. */
export function toOddHex(bytes: Uint8Array, from: number, to: number): Hex {
  const codes = ODD_CODES[to - from] as number[]
  for (let i = from, at = 1; i < to; i++) {
    const byte = bytes[i] as number
    codes[at++] = CODES[byte >> 4] as number
    codes[at++] = CODES[byte & 15] as number
  }
  codes[1] = 120
  return String.fromCharCode.apply(null, codes) as Hex
}

function longHex(bytes: Uint8Array, from: number, to: number): Hex {
  const ascii = shortLived(2 + 2 * (to - from))
  ascii[0] = 48
  ascii[1] = 120
  for (let i = from, at = 2; i < to; i++) {
    const byte = bytes[i] as number
    ascii[at++] = CODES[byte >> 4] as number
    ascii[at++] = CODES[byte & 15] as number
  }
  return decoder.decode(ascii) as Hex
}

/** The bytes of a `0x…` text of even length, or undefined for any other text. */
export function tryFromHex(text: string, allocate?: (length: number) => Uint8Array): Uint8Array | undefined {
  if (text.length % 2 !== 0 || !text.startsWith('0x')) return undefined
  const length = text.length / 2 - 1
  const out = allocate?.(length) ?? new Uint8Array(length)
  for (let i = 0; i < out.length; i++) {
    const high = VALUES[text.charCodeAt(2 + 2 * i)] ?? -1
    const low = VALUES[text.charCodeAt(3 + 2 * i)] ?? -1
    if ((high | low) < 0) return undefined
    out[i] = (high << 4) | low
  }
  return out
}

/** The bytes of a `0x…` text that is known to be well formed. */
export function fromHex(text: string): Uint8Array {
  const bytes = tryFromHex(text)
  if (bytes === undefined) assert(false, `hex text is 0x and an even number of digits: ${text.slice(0, 20)}`)
  return bytes
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

/** Order of unsigned bytes, a shorter prefix first: negative, zero or positive. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const n = Math.min(a.length, b.length)
  for (let i = 0; i < n; i++) {
    const d = (a[i] as number) - (b[i] as number)
    if (d !== 0) return d
  }
  return a.length - b.length
}

/** Lists up to this length are sorted by insertion, which saves setting up V8's sort. */
const INSERTED_MAX = 8

/** `toSorted` for lists that are mostly short, such as the keys that one transaction changes. */
export function sortedBy<T>(items: readonly T[], compare: (a: T, b: T) => number): T[] {
  if (items.length > INSERTED_MAX) return items.toSorted(compare)
  const sorted: T[] = []
  for (const item of items) {
    let at = sorted.length
    for (; at > 0 && compare(sorted[at - 1] as T, item) > 0; at--) sorted[at] = sorted[at - 1] as T
    sorted[at] = item
  }
  return sorted
}

export function concatBytes(...parts: readonly Uint8Array[]): Uint8Array {
  return joinInto(new Uint8Array(lengthOf(parts)), parts)
}

/** The same in an array of {@link shortLived}. */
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

/** Unsigned big-endian integer of any number of bytes. */
export function bigintFrom(bytes: Uint8Array): bigint {
  let from = 0
  while (from < bytes.length && bytes[from] === 0) from++
  if (bytes.length - from > 2 * SAFE_BYTES) return BigInt(toHex(bytes, from))
  const middle = Math.max(from, bytes.length - SAFE_BYTES)
  const low = BigInt(numberFrom(bytes, middle, bytes.length))
  return middle === from ? low : (BigInt(numberFrom(bytes, from, middle)) << 48n) | low
}

/** Any integer of this many bytes is exact as a number. */
const SAFE_BYTES = 6

function numberFrom(bytes: Uint8Array, from: number, to: number): number {
  let value = 0
  for (let i = from; i < to; i++) value = 256 * value + (bytes[i] as number)
  return value
}

/** `length` bytes, big-endian. */
export function bigintTo(value: bigint, length: number): Uint8Array {
  assert(value >= 0n, 'only unsigned integers are encoded')
  const out = new Uint8Array(length)
  for (let left = value, at = length - 1; left !== 0n; left >>= 64n) {
    limb.setBigUint64(0, left, true)
    for (let i = 0; i < 8; i++, at--)
      if (at >= 0) out[at] = limb.getUint8(i)
      else if (limb.getUint8(i) !== 0) assert(false, `${value} fits in ${length} bytes`)
  }
  return out
}

const limb = new DataView(new ArrayBuffer(8))

/** A number without its leading zeros. Not a view: V8 would first move a short array out of its heap. */
export function trimZeros(bytes: Uint8Array, from = 0, to = bytes.length): Uint8Array {
  let i = from
  while (i < to && bytes[i] === 0) i++
  return to - i === bytes.length ? bytes : bytes.slice(i, to)
}

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function utf8(text: string): Uint8Array {
  return encoder.encode(text)
}

/** @throws TypeError where the bytes are not UTF-8 */
export function fromUtf8(bytes: Uint8Array): string {
  return decoder.decode(bytes)
}

/** Strings and byte arrays to be sent one after another, not yet joined; a string stands for its UTF-8. */
export type Parts = readonly (string | Uint8Array)[]

/** Characters of the texts and bytes of the others. */
export function sizeOf(parts: Parts): number {
  return parts.reduce((sum, { length }) => sum + length, 0)
}

export function joinParts(parts: Parts): Uint8Array {
  return concatBytes(...parts.map((part) => (typeof part === 'string' ? utf8(part) : part)))
}

/**
 * Frees the memory of an array at once; the array is empty afterwards. Its buffer lies outside V8's heap and
 * would otherwise wait for a garbage collection, which may be long in coming. The array must be alone in its
 * buffer.
 */
export function release({ buffer, byteLength }: Uint8Array): void {
  assert(buffer.byteLength === byteLength, 'a released array is alone in its buffer')
  ;(buffer as ArrayBuffer).transfer(0)
}

/** Pools of short arrays are smaller than this. */
const LONG_BYTES_MIN = 256 * 1024

/**
 * Releases the whole buffer of a long array, which the caller must own. In a bulk transfer, V8 would otherwise mark its
 * whole heap after each 64 MB.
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
 * Zeros, like `new Uint8Array(length)`, but several times cheaper, because many such arrays share one buffer. Do not
 * keep the array for long or send it to another thread: the whole buffer goes with it.
 */
export function shortLived(length: number): Uint8Array {
  if (length <= HEAP_BYTES_MAX || length > SLAB_BYTES / 8) return new Uint8Array(length)
  if (length > slabLeft) slab = new ArrayBuffer((slabLeft = SLAB_BYTES))
  return new Uint8Array(slab, (slabLeft -= length), length)
}

/** A copy of `length` bytes that are all in the array. For short ones it is faster than `slice`. */
export function copyOf(bytes: Uint8Array, from: number, length: number): Uint8Array {
  if (length > HEAP_BYTES_MAX) return bytes.slice(from, from + length)
  const copy = new Uint8Array(length)
  for (let i = 0; i < length; i++) copy[i] = bytes[from + i] as number
  return copy
}

export function shortLivedCopy(bytes: Uint8Array): Uint8Array {
  const copy = shortLived(bytes.length)
  copy.set(bytes)
  return copy
}
