/** Lossy UTF-8 decoding with Go's semantics, for responses that must match geth and for untrusted bytes. */
import { fromUtf8 } from './bytes.ts'

/**
 * Decodes UTF-8 and replaces each invalid byte with U+FFFD, as Go does. TextDecoder would emit one
 * replacement for a run of such bytes.
 */
export function decodeUtf8Lossy(bytes: Uint8Array): string {
  try {
    return fromUtf8(bytes)
  } catch {
    return fromUtf8(repaired(bytes))
  }
}

/** Returns a copy in which each invalid byte is replaced with the three bytes of U+FFFD. */
function repaired(bytes: Uint8Array): Uint8Array {
  const out = new Uint8Array(3 * bytes.length)
  let length = 0
  for (let at = 0; at < bytes.length;) {
    const size = characterBytes(bytes, at)
    if (size === 0) {
      out[length++] = 0xef
      out[length++] = 0xbf
      out[length++] = 0xbd
      at++
    } else {
      for (const end = at + size; at < end; at++) out[length++] = bytes[at] as number
    }
  }
  return out.subarray(0, length)
}

/** Returns the length of the valid UTF-8 sequence at `at`, or 0 (Unicode 16, table 3-7). */
function characterBytes(bytes: Uint8Array, at: number): number {
  const first = bytes[at] as number
  if (first < 0x80) return 1

  // Each byte after the first must be a continuation byte, 10xxxxxx.
  const size = sequenceBytes(first)
  for (let i = 1; i < size; i++) if (((bytes[at + i] ?? 0) & 0xc0) !== 0x80) return 0

  const second = bytes[at + 1] ?? 0
  const isOverlong = (first === 0xe0 && second < 0xa0) || (first === 0xf0 && second < 0x90)
  const isInvalidCodePoint = (first === 0xed && second > 0x9f) || (first === 0xf4 && second > 0x8f)
  return isOverlong || isInvalidCodePoint ? 0 : size
}

/** Returns the length of the multi-byte sequence that starts with `first`, or 0 if that byte cannot start one. */
function sequenceBytes(first: number): number {
  if (first < 0xc2 || first > 0xf4) return 0
  if (first < 0xe0) return 2
  if (first < 0xf0) return 3
  return 4
}
