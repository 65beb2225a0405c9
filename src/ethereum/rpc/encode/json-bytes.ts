/**
 * Writes JSON as bytes. Blocks, receipts and logs consist of member names, hex and quantities, which are all
 * ASCII. They are written directly into one growing array, without intermediate strings. The caller is
 * responsible for valid JSON, including commas.
 */
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, release, shortLivedCopy, shortLivedUtf8, utf8 } from '#base/lib/bytes.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import type { Json } from './encode.ts'

/** The smallest initial size of a buffer. */
const FIRST_BYTES = 4_096
/** Arrays up to this size are reused, because allocating a large array costs more than filling it. */
const POOLED_BYTES_MAX = 1024 * 1024
const POOL_SIZE_MAX = 8
/** The shortest result that may borrow a pooled buffer. Shorter results are copied. */
const BORROWED_BYTES_MIN = 16 * 1024
/** Up to this length, a loop is faster than `set`. */
const LOOPED_BYTES_MAX = 32
/**
 * Spare bytes at the end of a buffer. Whole words are written, even past the end of their content, and the
 * next write overwrites the excess.
 */
const SLACK_BYTES = 8
const ZERO = 48
const QUOTE = 34
/** `"0x` as a little-endian word. */
const HEX_START = 0x78_30_22
const DIGITS = utf8('0123456789abcdef')
/** The two hex digits of each byte, as a little-endian word: the higher digit is in the lower half. */
const PAIRS = new Uint16Array(256)
for (let i = 0; i < 256; i++) PAIRS[i] = (DIGITS[i >> 4] as number) | ((DIGITS[i & 15] as number) << 8)

/**
 * The divisor that splits a safe integer into two halves: the last seven hex digits, and up to seven before
 * them.
 */
const TWO_TO_28 = 2 ** 28

/** Returns the number of hex digits of an integer below 2^28. Zero has one. */
function digitsOf(value: number): number {
  return value === 0 ? 1 : (35 - Math.clz32(value)) >> 2
}

/**
 * A constant ASCII string as little-endian words of eight bytes; the last word may end in zeros. The words
 * are stored as floating-point numbers, so that each takes a single write. That is safe although a NaN's bits
 * may change when it is copied, because a NaN's highest byte is 0x7f or 0xff, which printable ASCII never
 * has.
 */
export interface Literal {
  readonly length: number
  readonly words: readonly number[]
}

/** Precomputes a printable ASCII string for `JsonBytes.put`. */
export function literal(text: string): Literal {
  const { length } = text
  const words: number[] = []
  for (let from = 0; from < length; from += 8) {
    for (let i = 0; i < 8; i++) {
      const code = from + i < length ? text.charCodeAt(from + i) : 0
      assert(code < DELETE, 'JSON literal must be printable ASCII')
      literalWord.setUint8(i, code)
    }
    words.push(literalWord.getFloat64(0, true))
  }
  return { length, words }
}
const DELETE = 127
const literalWord = new DataView(new ArrayBuffer(8))

/** Literals between values. */
export const JSON_TEXT = {
  null: literal('null'),
  comma: literal(','),
  openList: literal('['),
  closeList: literal(']'),
  open: literal('{'),
  close: literal('}'),
  address: literal('{"address":'),
}

const pool: JsonBytes[] = []
/** The length of the last returned result. A new array starts with this size. */
let initialBytes = FIRST_BYTES

/**
 * Runs `write` on a pooled buffer and returns a copy of its output. Do not retain the copy or send it to
 * another thread, because it shares its memory with other small arrays.
 */
export function jsonBytes(write: (out: JsonBytes) => void): Uint8Array {
  const out = pool.pop() ?? new JsonBytes(initialBytes) // a nested call gets another array
  try {
    write(out)
    return shortLivedCopy(out.view())
  } finally {
    returnToPool(out)
  }
}

/** Returns the object that `write` writes, for a caller that compares or changes its fields. */
export function parsedJson(write: (out: JsonBytes) => void): Record<string, Json> {
  return JSON.parse(fromUtf8(jsonBytes(write))) as Record<string, Json>
}

/**
 * Runs `write` on a new buffer and returns its output without copying. The buffer can be transferred to
 * another thread.
 */
export function ownJsonBytes(write: (out: JsonBytes) => void): Uint8Array {
  const out = new JsonBytes()
  write(out)
  return out.view()
}

/**
 * Runs `write` on a pooled buffer and wraps its output as a method result. A long result borrows the buffer,
 * which the caller returns with `free`.
 */
export function encodedJson(write: (out: JsonBytes) => void): EncodedResult {
  const out = pool.pop() ?? new JsonBytes(initialBytes)
  let isBorrowed = false
  try {
    write(out)
    // Copy a short result. Otherwise a slow reader could pin a large buffer with a short response.
    isBorrowed = out.length >= Math.max(BORROWED_BYTES_MIN, out.capacity / 2)
    return isBorrowed ? borrowedResult(out) : new EncodedResult(out.copy())
  } finally {
    if (!isBorrowed) returnToPool(out)
  }
}

function borrowedResult(out: JsonBytes): EncodedResult {
  let isFreed = false
  return new EncodedResult(out.view(), () => {
    // Guard against a double free, which would put two responses in one buffer and leak one caller's data to
    // another.
    assert(!isFreed, 'pooled buffer must be freed only once')
    isFreed = true
    out.erase()
    returnToPool(out)
  })
}

function returnToPool(out: JsonBytes): void {
  if (out.capacity > POOLED_BYTES_MAX) return
  initialBytes = Math.max(FIRST_BYTES, out.length)
  out.reset()
  if (pool.length < POOL_SIZE_MAX) pool.push(out)
}

/** Writes JSON text into a growable byte buffer. Methods chain and do not validate the JSON. */
export class JsonBytes {
  #bytes: Uint8Array
  #view: DataView
  #length = 0
  #drainedBytes = 0
  readonly #drain: ((written: Uint8Array) => boolean) | undefined

  /** @param drain is offered the written bytes before the buffer grows. If it returns true, they are discarded. */
  constructor(expectedBytes = FIRST_BYTES, drain?: (written: Uint8Array) => boolean) {
    this.#drain = drain
    this.#bytes = new Uint8Array(expectedBytes + SLACK_BYTES)
    this.#view = new DataView(this.#bytes.buffer)
  }

  /** The number of bytes written. It includes drained bytes, so that every write increases it. */
  get length(): number {
    return this.#drainedBytes + this.#length
  }

  /** Writes bytes that are already encoded. */
  raw(bytes: Uint8Array): this {
    const { length } = bytes
    const at = this.#grow(length)
    const out = this.#bytes
    if (length > LOOPED_BYTES_MAX) out.set(bytes, at)
    else for (let i = 0; i < length; i++) out[at + i] = bytes[i] as number
    return this
  }

  /** Writes any string. Short ASCII strings are written character by character. */
  text(text: string): this {
    const { length } = text
    if (length > LOOPED_BYTES_MAX) return this.raw(shortLivedUtf8(text))

    const at = this.#grow(length)
    const out = this.#bytes
    for (let i = 0; i < length; i++) {
      const code = text.charCodeAt(i)
      if (code > 127) {
        this.#length = at
        return this.raw(utf8(text))
      }
      out[at + i] = code
    }
    return this
  }

  /** Writes a precomputed literal. */
  put({ length, words }: Literal): this {
    let at = this.#grow(length)
    const view = this.#view
    for (let i = 0; i < words.length; i++, at += 8) view.setFloat64(at, words[i] as number, true)
    return this
  }

  /** Writes `"0x…"` with two digits per byte. */
  hex(bytes: Uint8Array, from = 0, to = bytes.length): this {
    const at = this.#grow(4 + 2 * (to - from))
    this.#view.setUint32(at, HEX_START, true)
    this.#bytes[this.#digits(bytes, from, to, at + 3)] = QUOTE
    return this
  }

  /** Writes a big-endian integer as `"0x…"` without leading zeros. No bytes mean zero. */
  quantity(bytes: Uint8Array, from = 0, to = bytes.length): this {
    let first = from
    while (first < to && bytes[first] === 0) first++

    const start = this.#grow(5 + 2 * (to - first))
    this.#view.setUint32(start, HEX_START, true)

    let at = start + 3
    const out = this.#bytes
    if (first === to) out[at++] = ZERO
    else if ((bytes[first] as number) < 16) out[at++] = DIGITS[bytes[first++] as number] as number
    at = this.#digits(bytes, first, to, at)
    out[at] = QUOTE
    this.#length = at + 1
    return this
  }

  /** Writes two digits per byte and returns the next position. */
  #digits(bytes: Uint8Array, from: number, to: number, start: number): number {
    const view = this.#view
    let at = start
    let i = from
    for (; i + 1 < to; i += 2, at += 4) {
      const word = (PAIRS[bytes[i] as number] as number) | ((PAIRS[bytes[i + 1] as number] as number) << 16)
      view.setUint32(at, word, true)
    }

    if (i === to) return at
    view.setUint16(at, PAIRS[bytes[i] as number] as number, true)
    return at + 2
  }

  /** Writes an integer as `quantityText` does. Only the gas of a receipt of unknown layout can be negative. */
  integer(value: number | bigint): this {
    if (value > Number.MAX_SAFE_INTEGER || value < 0) return this.text(`"0x${value.toString(16)}"`)
    const number = Number(value)
    const high = Math.floor(number / TWO_TO_28)
    const low = number - high * TWO_TO_28
    const highDigits = high === 0 ? 0 : digitsOf(high)
    const lowDigits = high === 0 ? digitsOf(low) : 7

    const at = this.#grow(4 + highDigits + lowDigits)
    this.#view.setUint32(at, HEX_START, true)
    this.#halfDigits(high, at + 3, highDigits)
    this.#halfDigits(low, at + 3 + highDigits, lowDigits)
    this.#bytes[at + 3 + highDigits + lowDigits] = QUOTE
    return this
  }

  /** Writes the last `digits` hex digits of a value below 2^28 at position `at`. */
  #halfDigits(value: number, at: number, digits: number): void {
    const out = this.#bytes
    let left = value
    for (let i = at + digits - 1; i >= at; i--) {
      out[i] = DIGITS[left & 15] as number
      left >>>= 4
    }
  }

  /** Returns a copy of the written bytes. */
  copy(): Uint8Array {
    return this.#bytes.slice(0, this.#length)
  }

  /** Returns the written bytes without copying. The view is valid until the next write. */
  view(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Zeroes the written bytes, so that a use after free cannot expose them. */
  erase(): void {
    this.#bytes.fill(0, 0, this.#length)
  }

  /** Discards the bytes of `view` after the first `length`, and keeps the buffer. */
  reset(length = 0): void {
    this.#length = length
  }

  /** The capacity in bytes. */
  get capacity(): number {
    return this.#bytes.length
  }

  /** Reserves `count` more bytes and returns their position. */
  #grow(count: number): number {
    const at = this.#length
    this.#length += count
    return this.#length + SLACK_BYTES > this.#bytes.length ? this.#drainOrEnlarge(at, count) : at
  }

  /** Frees `count` bytes after the first `kept`, by draining or else enlarging the buffer. Returns their position. */
  #drainOrEnlarge(kept: number, count: number): number {
    if (kept > 0 && this.#drain?.(this.#bytes.subarray(0, kept))) {
      this.#drainedBytes += kept
      this.#length = 0
      return this.#grow(count)
    }

    // Add headroom after a long value, or the short members that follow it would double the array.
    const wider = new Uint8Array(Math.max(this.#length + FIRST_BYTES, 2 * this.#bytes.length))
    wider.set(this.#bytes.subarray(0, kept))
    release(this.#bytes)
    this.#bytes = wider
    this.#view = new DataView(wider.buffer)
    return kept
  }
}

/** Precomputes the literal `,"name":` for each member name. */
export function memberNames<const N extends string>(...names: readonly N[]): Readonly<Record<N, Literal>> {
  return Object.fromEntries(names.map((name) => [name, literal(`,"${name}":`)])) as Record<N, Literal>
}
