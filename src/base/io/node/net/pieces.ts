/** Converts the parts of a message into a short list of buffers for a vectored write. */
import type { ByteParts } from '#base/lib/bytes.ts'

/** Below this size, copying a part is cheaper than writing it as a separate buffer. */
const JOINED_BYTES_MAX = 4_096

/** Keeps large parts as they are, and copies adjacent small ones into one buffer. */
export function coalesceParts(parts: ByteParts): Buffer[] {
  const pieces: Buffer[] = []
  let from = 0
  for (let at = 0; at < parts.length; at++) {
    const part = parts[at] as ByteParts[number]
    if (part.length < JOINED_BYTES_MAX) continue

    if (at > from) pieces.push(concatParts(parts.slice(from, at)))
    pieces.push(typeof part === 'string' ? Buffer.from(part) : bufferOf(part))
    from = at + 1
  }

  if (from < parts.length) pieces.push(concatParts(from === 0 ? parts : parts.slice(from)))
  return pieces
}

/** Copies the parts into one buffer. */
export function concatParts(parts: ByteParts): Buffer {
  const all = Buffer.allocUnsafe(lengthOf(parts))
  let at = 0
  for (const part of parts) {
    if (typeof part !== 'string') all.set(part, at)
    at += typeof part === 'string' ? all.write(part, at) : part.length
  }
  return all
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
