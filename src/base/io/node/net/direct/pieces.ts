/** Converts the parts of a message into a short list of buffers for a vectored write. */
import type { ByteParts } from '#base/lib/bytes.ts'

/** Below this size, copying a part is cheaper than writing it as a separate buffer. */
const JOINED_BYTES_MAX = 4_096

/** Keeps large parts as they are and concatenates adjacent small ones. */
export function coalesceParts(parts: ByteParts): Buffer[] {
  const pieces: Buffer[] = []
  let small: Buffer[] = []
  const join = (): void => {
    if (small.length > 0) pieces.push(Buffer.concat(small))
    small = []
  }

  for (const part of parts) {
    const piece = typeof part === 'string' ? Buffer.from(part) : bufferOf(part)
    if (piece.length < JOINED_BYTES_MAX) {
      small.push(piece)
    } else {
      join()
      pieces.push(piece)
    }
  }
  join()
  return pieces
}

/** Returns the length of the parts in bytes. */
export function lengthOf(parts: ByteParts): number {
  let bytes = 0
  for (const part of parts) bytes += typeof part === 'string' ? Buffer.byteLength(part) : part.length
  return bytes
}

export function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}
