/**
 * Copy helpers for bytes that outlive the read that produced them. A socket reads up to 64 KiB at once, and
 * any view keeps that whole buffer alive.
 */
import { release } from '#base/lib/bytes.ts'

/** A buffer may be twice as large as the bytes kept from it, plus this margin. */
const SPARE_BYTES_MAX = 4_096
/** Smaller buffers are left to the garbage collector. */
const RELEASED_BYTES_MIN = 4_096

/** Returns `bytes`, or a copy if they would keep a much larger buffer alive. */
export function retain(bytes: Buffer): Buffer {
  if (bytes.buffer.byteLength <= 2 * bytes.length + SPARE_BYTES_MAX) return bytes
  const copy = Buffer.allocUnsafeSlow(bytes.length) // a slice of Node's pool would keep the pool alive
  bytes.copy(copy)
  return copy
}

/** The buffers that `append` has allocated with spare capacity. */
const growableBuffers = new WeakSet<ArrayBufferLike>()

/**
 * Returns `kept` followed by `bytes`. The buffer grows geometrically, because otherwise each byte of slowly
 * arriving HTTP headers would cause a copy of all the bytes before it.
 *
 * @param kept bytes read from the socket, or a suffix of the previous result
 */
export function append(kept: Buffer, bytes: Buffer): Buffer {
  const length = kept.length + bytes.length
  if (bytes.length >= kept.length) return Buffer.concat([kept, bytes])

  const fits = growableBuffers.has(kept.buffer) && kept.byteOffset + length <= kept.buffer.byteLength
  const { buffer, byteOffset } = fits ? kept : Buffer.allocUnsafeSlow(length + (length >> 1))
  const all = Buffer.from(buffer, byteOffset, length)
  if (!fits) kept.copy(all)
  bytes.copy(all, kept.length)
  growableBuffers.add(buffer)
  return all
}

/**
 * Frees the buffer of a large read at once, if `bytes` spans all of it. Nothing else may refer to the buffer.
 * A flood of such buffers would otherwise cause full garbage collections.
 */
export function releaseRead(bytes: Uint8Array): void {
  if (bytes.length >= RELEASED_BYTES_MIN && bytes.length === bytes.buffer.byteLength) release(bytes)
}

/** Returns a plain Uint8Array view, because platform-independent code does not use Buffer. */
export function viewOf({ buffer, byteOffset, length }: Buffer): Uint8Array {
  return new Uint8Array(buffer, byteOffset, length)
}
