/**
 * The format of the small files that Drover replaces as a whole: a line with the name of the format and a CRC-32C, and
 * then the text. docs/internals/files.md lists these files.
 */
import { concatBytes, equalBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { checksum } from '#base/lib/crc32c.ts'

const LINE_FEED = 10
const DEFAULT_FORMAT = 'file 1'

/** Encodes a text with its checksum. */
export function encodeChecked(text: string, format = DEFAULT_FORMAT): Uint8Array {
  return withHeader(utf8(text), format)
}

/** Returns the text of a file, or undefined if it is missing, damaged, truncated or in another format. */
export function decodeChecked(bytes: Uint8Array | undefined, format = DEFAULT_FORMAT): string | undefined {
  if (bytes === undefined) return undefined
  const body = bytes.subarray(bytes.indexOf(LINE_FEED) + 1)
  return equalBytes(bytes, withHeader(body, format)) ? fromUtf8(body) : undefined
}

function withHeader(body: Uint8Array, format: string): Uint8Array {
  return concatBytes(utf8(`drover ${format} ${checksum(body)}\n`), body)
}
