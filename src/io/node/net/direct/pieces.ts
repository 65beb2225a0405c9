/** Parts of one text as buffers, few enough for calls into the system. */
import type { Parts } from '#lib/bytes.ts'

/** Below this a copy is cheaper than a piece of its own. */
const JOINED_BYTES_MAX = 4_096

/** Large parts as they are, small neighbours joined. */
export function piecesOf(parts: Parts): Buffer[] {
  const pieces: Buffer[] = []
  let small: Buffer[] = []
  const join = (): void => {
    if (small.length > 0) pieces.push(Buffer.concat(small))
    small = []
  }
  for (const part of parts) {
    const piece = typeof part === 'string' ? Buffer.from(part) : bufferOf(part)
    if (piece.length < JOINED_BYTES_MAX) small.push(piece)
    else {
      join()
      pieces.push(piece)
    }
  }
  join()
  return pieces
}

export function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}
