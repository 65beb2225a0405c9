/**
 * Copy helpers for bytes that outlive the read that produced them. A socket reads up to 64 KiB at once, and
 * any view keeps that whole buffer alive.
 */

/** A buffer may be twice as large as the bytes kept from it, plus this margin. */
const SPARE_BYTES_MAX = 4_096

/** Returns `bytes`, or a copy if they would keep a much larger buffer alive. */
export function retain(bytes: Buffer): Buffer {
  return bytes.buffer.byteLength <= 2 * bytes.length + SPARE_BYTES_MAX ? bytes : copyUnpooled(bytes)
}

/** Returns a copy that shares its buffer with no other bytes. */
function copyUnpooled(bytes: Buffer): Buffer {
  return concatUnpooled(bytes, bytes.subarray(bytes.length))
}

/**
 * Joins both in a new buffer. Buffer.concat would use a slice of Node's pool, which counts as more memory.
 */
export function concatUnpooled(first: Buffer, second: Buffer): Buffer {
  const both = Buffer.allocUnsafeSlow(first.length + second.length)
  first.copy(both)
  second.copy(both, first.length)
  return both
}

/** Returns a plain Uint8Array view, because platform-independent code does not use Buffer. */
export function viewOf({ buffer, byteOffset, length }: Buffer): Uint8Array {
  return new Uint8Array(buffer, byteOffset, length)
}
