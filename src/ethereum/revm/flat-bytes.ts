/**
 * Writes and reads the byte layouts in which values cross to and from the EVM's Rust module
 * (`crates/evm/src/codec.rs`). Fields follow each other without tags, as little-endian integers and
 * big-endian 256-bit words.
 */
import { assert } from '#base/lib/assert.ts'
import { bigintFrom, copyOf, fromUtf8, type Hex, toHex } from '#base/lib/bytes.ts'

const TWO_TO_32 = 4_294_967_296
/** 2^21. A 64-bit integer whose upper 32 bits are below this is below 2^53, and so is exact as a number. */
const EXACT_HIGH_END = 2_097_152

/** A growing buffer that is reused after `restart`. The result of `written` is valid until the next write. */
export class FlatWriter {
  #bytes: Uint8Array
  #view: DataView
  #length = 0

  constructor(capacity: number) {
    this.#bytes = new Uint8Array(capacity)
    this.#view = new DataView(this.#bytes.buffer)
  }

  restart(): this {
    this.#length = 0
    return this
  }

  u8(value: number): void {
    const at = this.#reserve(1)
    this.#bytes[at] = value
  }

  u32(value: number): void {
    const at = this.#reserve(4)
    this.#view.setUint32(at, value, true)
  }

  u64(value: bigint): void {
    if (value === 0n) return this.zeros(8)
    assert(value > 0n && value >> 64n === 0n, 'value must fit in 64 bits')
    const at = this.#reserve(8)
    this.#view.setBigUint64(at, value, true)
  }

  u128(value: bigint): void {
    if (value === 0n) return this.zeros(16)
    assert(value > 0n && value >> 128n === 0n, 'value must fit in 128 bits')
    const at = this.#reserve(16)
    // Write the low half, then the high half. `setBigUint64` keeps only the low 64 bits of its value.
    this.#view.setBigUint64(at, value, true)
    this.#view.setBigUint64(at + 8, value >> 64n, true)
  }

  u256(value: bigint): void {
    if (value === 0n) return this.zeros(32)
    assert(value > 0n && value >> 256n === 0n, 'value must fit in 256 bits')
    const at = this.#reserve(32)
    for (let i = 0; i < 4; i++) this.#view.setBigUint64(at + 8 * i, value >> BigInt(192 - 64 * i))
  }

  zeros(count: number): void {
    const at = this.#reserve(count)
    // Use a loop, because `fill` calls into V8's runtime, which costs more for so few bytes.
    for (let i = at; i < at + count; i++) this.#bytes[i] = 0
  }

  bytes(bytes: Uint8Array, length = bytes.length): void {
    assert(bytes.length === length, 'byte length must match the field')
    const at = this.#reserve(length)
    this.#bytes.set(bytes, at)
  }

  written(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Extends the written range by `more` bytes, and returns their offset. It may replace `#bytes` and `#view`. */
  #reserve(more: number): number {
    const at = this.#length
    this.#length += more
    if (this.#length > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(this.#length, this.#bytes.length * 2))
      grown.set(this.#bytes)
      this.#bytes = grown
      this.#view = new DataView(grown.buffer)
    }
    return at
  }
}

/**
 * Reads an output of the module. Results are copies, because the output may be a view of the module's memory.
 */
export class FlatReader {
  readonly #bytes: Uint8Array
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  u8(): number {
    return this.#bytes[this.skip(1)] as number
  }

  u32(): number {
    const at = this.skip(4)
    const a = this.#bytes[at] as number
    const b = this.#bytes[at + 1] as number
    const c = this.#bytes[at + 2] as number
    const d = this.#bytes[at + 3] as number
    return (a | (b << 8) | (c << 16) | (d << 24)) >>> 0
  }

  u64(): bigint {
    const low = this.u32()
    const high = this.u32()
    return high < EXACT_HIGH_END ? BigInt(high * TWO_TO_32 + low) : (BigInt(high) << 32n) | BigInt(low)
  }

  u256(): bigint {
    return bigintFrom(this.bytes(32))
  }

  bytes(length: number): Uint8Array {
    return copyOf(this.#bytes, this.skip(length), length)
  }

  /** Reads a u32 length, then that many bytes. */
  sized(): Uint8Array {
    return this.bytes(this.u32())
  }

  /** Like `sized`, but returns hex and makes no copy of the bytes. */
  sizedHex(): Hex {
    const length = this.u32()
    const at = this.skip(length)
    return toHex(this.#bytes, at, at + length)
  }

  /** Reads `count` items. Avoids `Array.from`, which costs more than reading a short item. */
  list<T>(count: number, read: () => T): T[] {
    const items: T[] = []
    for (let i = 0; i < count; i++) items.push(read())
    return items
  }

  text(): string {
    const length = this.u32()
    return length === 0 ? '' : fromUtf8(this.bytes(length))
  }

  isAtEnd(): boolean {
    return this.#at === this.#bytes.length
  }

  /** Skips `length` bytes and returns the position of the first. */
  skip(length: number): number {
    const at = this.#at
    this.#at += length
    assert(this.#at <= this.#bytes.length, 'output of the WebAssembly module is truncated')
    return at
  }
}
