/**
 * Binary encoding primitives of the store: big-endian integers, and byte strings with a four-byte length
 * prefix.
 */
import { assert, assertStored } from '#base/lib/assert.ts'

/** Encodes an unsigned 32-bit integer, such as a block number or index, as four big-endian bytes. */
export function u32(value: number): Uint8Array {
  const out = new Uint8Array(4)
  putU32(out, 0, value)
  return out
}

/** Writes a big-endian unsigned 32-bit integer at offset `at`. */
export function putU32(out: Uint8Array, at: number, value: number): void {
  assert(
    value >= 0 && value <= 0xffff_ffff && Number.isInteger(value),
    'a stored integer must fit in 32 unsigned bits',
  )

  out[at] = value >>> 24
  out[at + 1] = value >>> 16
  out[at + 2] = value >>> 8
  out[at + 3] = value
}

/** Reads a big-endian unsigned 32-bit integer at offset `at`. */
export function getU32(bytes: Uint8Array, at: number): number {
  assertStored(at + 4 <= bytes.length, 'a row must not be shorter than its layout')
  return (
    (((bytes[at] as number) << 24) |
      ((bytes[at + 1] as number) << 16) |
      ((bytes[at + 2] as number) << 8) |
      (bytes[at + 3] as number)) >>>
    0
  )
}

/** A buffer that grows while it is written. */
export class ByteWriter {
  #bytes: Uint8Array
  #length = 0

  constructor(expectedBytes = 256) {
    this.#bytes = new Uint8Array(expectedBytes)
  }

  get length(): number {
    return this.#length
  }

  u8(value: number): void {
    const at = this.#claim(1)
    this.#bytes[at] = value
  }

  u32(value: number): void {
    const at = this.#claim(4)
    putU32(this.#bytes, at, value)
  }

  u64(value: bigint): void {
    this.u32(Number(value >> 32n))
    this.u32(Number(value & 0xffff_ffffn))
  }

  /** Writes an unsigned 32-bit integer as LEB128. */
  varint(value: number): void {
    let rest = value
    for (; rest >= 0x80; rest >>>= 7) this.u8(rest | 0x80)
    this.u8(rest)
  }

  raw(bytes: Uint8Array): void {
    const at = this.#claim(bytes.length)
    this.#bytes.set(bytes, at)
  }

  /** Writes a four-byte length, followed by the bytes. */
  sized(bytes: Uint8Array): void {
    this.u32(bytes.length)
    this.raw(bytes)
  }

  /** Returns a view of the bytes written so far. */
  done(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Reserves the next `count` bytes, growing the buffer if necessary, and returns their offset. */
  #claim(count: number): number {
    const at = this.#length
    this.#length += count
    if (this.#length > this.#bytes.length) {
      const larger = new Uint8Array(Math.max(2 * this.#bytes.length, this.#length))
      larger.set(this.#bytes)
      this.#bytes = larger
    }
    return at
  }
}

/** Reads what ByteWriter wrote. Byte strings are views of the source. */
export class ByteReader {
  readonly #bytes: Uint8Array
  #at: number

  constructor(bytes: Uint8Array, at = 0) {
    this.#bytes = bytes
    this.#at = at
  }

  /** True once all bytes have been read. */
  get ended(): boolean {
    return this.#at === this.#bytes.length
  }

  u8(): number {
    assertStored(!this.ended, 'a row must not be shorter than its layout')
    return this.#bytes[this.#at++] as number
  }

  u32(): number {
    const value = getU32(this.#bytes, this.#at)
    this.#at += 4
    return value
  }

  u64(): bigint {
    return (BigInt(this.u32()) << 32n) | BigInt(this.u32())
  }

  /** Moves past some bytes, and returns the position of the first. */
  skip(length: number): number {
    this.#at += length
    return this.#at - length
  }

  varint(): number {
    for (let value = 0, weight = 1; ; weight *= 0x80) {
      const byte = this.u8()
      value += (byte & 0x7f) * weight
      if (byte < 0x80) return value
    }
  }

  raw(length: number): Uint8Array {
    const from = this.#at
    this.#at += length
    assertStored(this.#at <= this.#bytes.length, 'a row must not be shorter than its layout')
    return this.#bytes.subarray(from, this.#at)
  }

  sized(): Uint8Array {
    return this.raw(this.u32())
  }
}
