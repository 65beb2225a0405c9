/** Bytes that stay in memory after the turn that read them. A socket reads up to 64 KiB at once, and any view keeps all of it alive. */

/** A buffer may be twice as large as the bytes kept from it, plus this margin. */
const SPARE_BYTES_MAX = 4_096

/** Short reads share one buffer, because a buffer costs more to make than to fill. */
let slab = Buffer.allocUnsafeSlow(SPARE_BYTES_MAX)
let slabUsed = 0

/** A copy of the first bytes of `lent`. */
export function copied(lent: Buffer, length: number): Buffer {
  if (slabUsed + length > slab.length) {
    slab = Buffer.allocUnsafeSlow(Math.max(length, SPARE_BYTES_MAX))
    slabUsed = 0
  }
  lent.copy(slab, slabUsed, 0, length)
  slabUsed += length
  return slab.subarray(slabUsed - length, slabUsed)
}

/** The same bytes, copied where they would keep a much larger buffer alive. */
export function kept(bytes: Buffer): Buffer {
  return bytes.buffer.byteLength <= 2 * bytes.length + SPARE_BYTES_MAX ? bytes : alone(bytes)
}

/** A copy that shares its buffer with no other bytes. */
export function alone(bytes: Buffer): Buffer {
  return joined(bytes, bytes.subarray(bytes.length))
}

/**
 * Joins both in a new buffer. Buffer.concat would use a slice of Node's pool, which counts as more memory.
 */
export function joined(first: Buffer, second: Buffer): Buffer {
  const both = Buffer.allocUnsafeSlow(first.length + second.length)
  first.copy(both)
  second.copy(both, first.length)
  return both
}

/** A plain view: the pure layers know no Buffer. */
export function viewOf({ buffer, byteOffset, length }: Buffer): Uint8Array {
  return new Uint8Array(buffer, byteOffset, length)
}
