/** Bytes that stay in memory after the turn that read them. A socket reads up to 64 KiB at once, and any view keeps all of it alive. */

/** A buffer may be twice as large as the bytes kept from it, plus this margin. */
const SPARE_BYTES_MAX = 4_096

/** The same bytes, copied where they would keep a much larger buffer alive. */
export function kept(bytes: Buffer): Buffer {
  return bytes.buffer.byteLength <= 2 * bytes.length + SPARE_BYTES_MAX ? bytes : alone(bytes)
}

/** A copy that shares its buffer with no other bytes. */
function alone(bytes: Buffer): Buffer {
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
