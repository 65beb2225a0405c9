/**
 * Binary encoding primitives of the link protocol: a growable little-endian writer and a bounds-checked
 * reader.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, fromUtf8, shortLived, toHex, tryAsciiInto, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type ConditionCode, toConditionCode } from '#base/telemetry/condition-table.ts'

const HASH_BYTES = 32
/** A writer's initial capacity, unless it is given an estimate. */
const FIRST_BYTES = 256
const TWO_TO_32 = 4_294_967_296
/** Exclusive limit for the upper half of a u64. With at most 21 bits there, the value is a safe integer. */
const HIGH_HALF_END = 2_097_152

/** A message whose optional fields are still being decoded. */
export type Mutable<T> = { -readonly [K in keyof T]: T[K] }

/**
 * Caches the last block reference of a connection and its encoding, because consecutive responses usually
 * refer to the same block.
 */
export class BlockMemo {
  block: BlockRef | undefined
  bytes: Uint8Array = new Uint8Array()

  set(block: BlockRef, bytes: Uint8Array): void {
    this.block = block
    this.bytes = bytes
  }
}

/**
 * The size of a slab, which short messages share, because allocating a small array costs more than filling
 * it.
 */
const SLAB_BYTES = 16 * 1024
/** A message that is expected to be longer than this gets its own buffer instead of a part of the slab. */
const IN_SLAB_BYTES_MAX = 1_024
/**
 * Maximum length of a string that is copied in a loop, which is faster than a text encoder for short strings.
 */
const LOOPED_CHARACTERS_MAX = 128

let slab = new Uint8Array(SLAB_BYTES)
let slabUsed = 0

/**
 * Writes the fields of one link message into a growable buffer. Methods chain, and `done` returns the bytes.
 */
export class LinkWriter {
  #bytes: Uint8Array
  /** The offsets in `#bytes` of the message's start, of the next byte to write, and of the end of its capacity. */
  #from = 0
  #at = 0
  #end: number

  constructor(expectedBytes = FIRST_BYTES) {
    if (expectedBytes > IN_SLAB_BYTES_MAX) {
      this.#bytes = shortLived(expectedBytes)
      this.#end = expectedBytes
      return
    }

    // Reserve the expected bytes in the shared slab, and start a new slab if they do not fit.
    if (slabUsed + expectedBytes > SLAB_BYTES) {
      slab = new Uint8Array(SLAB_BYTES)
      slabUsed = 0
    }
    this.#bytes = slab
    this.#from = slabUsed
    this.#at = slabUsed
    slabUsed += expectedBytes
    this.#end = slabUsed
  }

  u8(value: number): this {
    const at = this.#grow(1)
    this.#bytes[at] = value
    return this
  }

  /** Writes a boolean as 0 or 1. */
  flag(value: boolean): this {
    return this.u8(value ? 1 : 0)
  }

  u32(value: number): this {
    assert(Number.isInteger(value) && value >= 0 && value < TWO_TO_32, 'value is not a valid u32')
    const at = this.#grow(4)
    const bytes = this.#bytes
    bytes[at] = value
    bytes[at + 1] = value >>> 8
    bytes[at + 2] = value >>> 16
    bytes[at + 3] = value >>> 24
    return this
  }

  /** Writes an unsigned integer up to 2^53 − 1 as eight bytes. */
  u64(value: number): this {
    assert(Number.isSafeInteger(value) && value >= 0, 'u64 value must be a non-negative safe integer')
    return this.u32(value % TWO_TO_32).u32(Math.floor(value / TWO_TO_32))
  }

  /** Writes a list of condition codes as one space-separated string. Codes must not contain spaces. */
  codes(codes: readonly ConditionCode[] = []): this {
    return this.text(codes.join(' '))
  }

  /** Writes length-prefixed UTF-8. */
  text(text: string): this {
    const { length } = text
    const lengthBefore = this.#at - this.#from

    // Assume that the text is ASCII, and write it in place with one byte per character.
    const at = this.u32(length).#grow(length)
    const bytes = this.#bytes
    if (length <= LOOPED_CHARACTERS_MAX) {
      let allBits = 0
      for (let i = 0; i < length; i++) {
        const code = text.charCodeAt(i)
        bytes[at + i] = code
        allBits |= code
      }
      if (allBits < 0x80) return this
    } else if (tryAsciiInto(text, bytes.subarray(at, at + length))) {
      return this
    }

    // It is not ASCII, so undo that and encode it properly.
    this.#at = this.#from + lengthBefore
    return this.sized(utf8(text))
  }

  /** Writes a u32 length followed by the bytes. */
  sized(bytes: Uint8Array): this {
    return this.u32(bytes.length).raw(bytes)
  }

  raw(bytes: Uint8Array): this {
    const at = this.#grow(bytes.length)
    this.#bytes.set(bytes, at)
    return this
  }

  hash(hash: BlockHash): this {
    const bytes = fromHex(hash)
    assert(bytes.length === HASH_BYTES, 'block hash must be 32 bytes')
    return this.raw(bytes)
  }

  /** Writes a block's number and hash, from `memo` if that caches the same block. */
  block(block: BlockRef, memo?: BlockMemo): this {
    if (memo?.block === block) return this.raw(memo.bytes)

    const lengthBefore = this.#at - this.#from
    this.u64(block.number).hash(block.hash)
    memo?.set(block, this.done().slice(lengthBefore))
    return this
  }

  /** Writes 0 for undefined, or 1 followed by the number. */
  optionalU64(value: number | undefined): this {
    return value === undefined ? this.u8(0) : this.u8(1).u64(value)
  }

  done(): Uint8Array {
    return this.#bytes.subarray(this.#from, this.#at)
  }

  /** Reserves `count` bytes and returns their offset. */
  #grow(count: number): number {
    if (this.#at + count > this.#end) this.#reallocate(count)
    const at = this.#at
    this.#at += count
    return at
  }

  /** Moves the message to a buffer of its own, which has at least twice the capacity and fits `count` more bytes. */
  #reallocate(count: number): void {
    const written = this.#bytes.subarray(this.#from, this.#at)
    const wider = new Uint8Array(Math.max(written.length + count, 2 * (this.#end - this.#from)))
    wider.set(written)

    this.#bytes = wider
    this.#from = 0
    this.#at = written.length
    this.#end = wider.length
  }
}

/**
 * Reads the fields of one link message in order.
 *
 * @throws Fault link/malformed from any method, if the input is truncated or is not a valid encoding
 */
export class LinkReader {
  readonly #bytes: Uint8Array
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  u8(): number {
    return this.#bytes[this.#take(1)] as number
  }

  u32(): number {
    const at = this.#take(4)
    const bytes = this.#bytes
    const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16)
    return (low | ((bytes[at + 3] as number) << 24)) >>> 0
  }

  u64(): number {
    const low = this.u32()
    const high = this.u32()
    if (high >= HIGH_HALF_END) throw malformed('integer exceeds 2^53')
    return high * TWO_TO_32 + low
  }

  /** Reads a list of condition codes. Returns undefined if it is empty. */
  codes(): readonly ConditionCode[] | undefined {
    const joined = this.text()
    return joined === '' ? undefined : joined.split(' ').map(toConditionCode)
  }

  text(): string {
    const bytes = this.sized()
    try {
      return fromUtf8(bytes)
    } catch (cause) {
      throw malformed('invalid UTF-8', cause)
    }
  }

  /** Returns the length of the next string or byte array without consuming it. */
  peekLength(): number {
    const length = this.u32()
    this.#at -= 4
    return length
  }

  /** Reads length-prefixed bytes. The result is a view into the message, not a copy. */
  sized(): Uint8Array {
    const length = this.u32()
    const at = this.#take(length)
    return this.#bytes.subarray(at, at + length)
  }

  hash(): BlockHash {
    const at = this.#take(HASH_BYTES)
    return toHex(this.#bytes, at, at + HASH_BYTES) as BlockHash
  }

  /** Reads a block's number and hash. If `memo` caches the same bytes, it returns the cached object. */
  block(memo?: BlockMemo): BlockRef {
    if (memo?.block !== undefined && this.skip(memo.bytes)) return memo.block

    const from = this.#at
    const block = { number: this.u64(), hash: this.hash() }
    memo?.set(block, this.#bytes.slice(from, this.#at))
    return block
  }

  flag(): boolean {
    const value = this.u8()
    if (value > 1) throw malformed('flag is neither 0 nor 1')
    return value === 1
  }

  optionalU64(): number | undefined {
    return this.flag() ? this.u64() : undefined
  }

  /** Reads a one-byte index and returns that entry of `list`. */
  oneOf<T>(list: readonly T[]): T {
    const value = list[this.u8()]
    if (value === undefined) throw malformed('unknown enum variant')
    return value
  }

  /**
   * Consumes `bytes` if the input continues with exactly those bytes. Otherwise reads nothing and returns
   * false.
   */
  skip(bytes: Uint8Array): boolean {
    const at = this.#at
    if (bytes.length > this.#bytes.length - at) return false
    for (let i = 0; i < bytes.length; i++) if (this.#bytes[at + i] !== bytes[i]) return false
    this.#at += bytes.length
    return true
  }

  at(): number {
    return this.#at
  }

  /** Returns a copy of the bytes read since offset `at`. */
  since(at: number): Uint8Array {
    return this.#bytes.slice(at, this.#at)
  }

  remaining(): number {
    return this.#bytes.length - this.#at
  }

  /** Checks that the whole message has been read. */
  end(): void {
    if (this.remaining() !== 0) throw malformed('trailing bytes')
  }

  /** Consumes `count` bytes and returns their offset. */
  #take(count: number): number {
    const at = this.#at
    if (count > this.#bytes.length - at) throw malformed('unexpected end of input')
    this.#at = at + count
    return at
  }
}

export function malformed(what: string, cause?: unknown): Fault {
  return new Fault('link/malformed', `malformed link message, closing connection: ${what}`, {}, { cause })
}
