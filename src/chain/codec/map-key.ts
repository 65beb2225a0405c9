/**
 * Converts addresses and 32-byte words to strings for use as `Map` keys. Each character packs two bytes,
 * which is several times cheaper to build and hash than hex. The string is built in a single call, because V8
 * would flatten a concatenated string on its first lookup.
 */

/** Returns the map key for the 20 bytes at offset `at`. */
export function addressKey(b: Uint8Array, at = 0): string {
  return String.fromCharCode(
    pair(b, at), pair(b, at + 2), pair(b, at + 4), pair(b, at + 6), pair(b, at + 8),
    pair(b, at + 10), pair(b, at + 12), pair(b, at + 14), pair(b, at + 16), pair(b, at + 18),
  ) // biome-ignore format: one table
}

/** Returns the map key for the 32 bytes at offset `at`. */
export function wordKey(b: Uint8Array, at = 0): string {
  return String.fromCharCode(
    pair(b, at), pair(b, at + 2), pair(b, at + 4), pair(b, at + 6),
    pair(b, at + 8), pair(b, at + 10), pair(b, at + 12), pair(b, at + 14),
    pair(b, at + 16), pair(b, at + 18), pair(b, at + 20), pair(b, at + 22),
    pair(b, at + 24), pair(b, at + 26), pair(b, at + 28), pair(b, at + 30),
  ) // biome-ignore format: one table
}

function pair(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
}
