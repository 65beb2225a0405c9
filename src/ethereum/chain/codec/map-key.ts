/**
 * Converts addresses and 32-byte words to strings for use as `Map` keys. Each character packs two bytes,
 * which is several times cheaper to build and hash than hex. The string is built in a single call, because V8
 * would flatten a concatenated string on its first lookup.
 */
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'

/**
 * Maximum length of a text that is used as its own key. It must stay below 16,384 characters, from which on
 * V8 hashes a string by its length alone. A lower limit also saves memory.
 */
const TEXT_CHARACTERS_MAX = 4_096

/**
 * Returns the map key for JSON text that a caller has chosen. A long text is replaced with its hash, because
 * a lookup would otherwise compare it with every key of the same length.
 */
export function textKey(json: string): string {
  return json.length > TEXT_CHARACTERS_MAX ? toHex(transientKeccak256(utf8(json))) : json
}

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
