/**
 * Reads one file of a state dump: a JSON array of `[key, value]` rows of any size, as `reth db list --json`
 * prints it. The file is cut between rows into pieces of about a megabyte, and `JSON.parse` reads each piece.
 * Unlike a streaming parser, this can resume at a byte offset.
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import { encodingProblem, withoutBom } from '#base/lib/saved-text.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'

const PIECE_BYTES = 1 << 20
/**
 * The size up to which a piece grows if no row ends in it. It is far more than the row of the largest
 * contract.
 */
const PIECE_BYTES_MAX = 64 << 20

const OPEN = 0x5b
const CLOSE = 0x5d
const COMMA = 0x2c
const QUOTE = 0x22
const NEWLINE = 0x0a
const SPACE = 0x20

/**
 * Matches a nonce with so many digits that `JSON.parse` would round it. It is replaced with a hexadecimal
 * string.
 */
const LARGE_NONCE = /("nonce"\s*:\s*)(\d{16,20})\b/g

export interface DumpFile {
  readonly name: string
  readonly size: number
  /** Reads `length` bytes at `offset`. Returns fewer only at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>
}

/**
 * Reads the rows that start at `offset`, which is 0 or the `next` of an earlier call.
 *
 * @returns at least one row unless the array is empty; `next` is the file's size after the last row
 * @throws Fault state-import/malformed
 */
export async function readRows(
  file: DumpFile,
  offset: number,
  pieceBytes = PIECE_BYTES,
): Promise<{ readonly rows: readonly unknown[]; readonly next: number }> {
  // Double the length of the piece until it contains a whole row.
  for (let length = pieceBytes; length <= PIECE_BYTES_MAX; length *= 2) {
    const bytes = await file.read(offset, length)
    const isLast = bytes.length < length
    const problem = offset === 0 ? encodingProblem(bytes) : undefined
    if (problem !== undefined) throw malformed(file, problem)

    const from = offset === 0 ? firstRowAt(bytes) : 0
    if (from === undefined && isLast) throw malformed(file, 'it contains no JSON array of rows')
    if (from === undefined) continue

    // Cut the piece before its last row, which may be incomplete, and parse the rest as an array of its own.
    const cut = isLast ? { comma: bytes.length, row: file.size - offset } : lastRowAt(bytes, from)
    if (cut === undefined) continue
    const text = `[${decodeUtf8Lossy(bytes.subarray(from, cut.comma))}${isLast ? '' : ']'}`
    try {
      const exact = text.replace(LARGE_NONCE, (_, key, digits) => `${key}"0x${BigInt(digits).toString(16)}"`)
      return { rows: JSON.parse(exact), next: offset + cut.row }
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error
      const what = isLast ? 'it is cut short, or its end is not valid JSON' : 'it is not valid JSON'
      throw malformed(file, `${what} (after byte ${offset}: ${messageOf(error).replace(/\s+/g, ' ')})`)
    }
  }
  throw malformed(file, `no row ends within ${PIECE_BYTES_MAX >> 20} MiB after byte ${offset}`)
}

/** Creates the Fault for a file that does not have the format of a dump. */
export function malformed({ name }: Pick<DumpFile, 'name'>, reason: string): Fault {
  return new Fault(
    'state-import/malformed',
    `cannot import ${name}: ${reason}. Write the file again, as docs/reference/state-dump.md describes`,
  )
}

/**
 * Returns the position after the `[` that opens the array of rows, or undefined if it is not in `bytes`. That
 * bracket starts a line, and may be preceded by reth's log lines.
 */
function firstRowAt(bytes: Uint8Array): number | undefined {
  const start = bytes.length - withoutBom(bytes).length
  for (let at = bytes.indexOf(OPEN); at >= 0; at = bytes.indexOf(OPEN, at + 1)) {
    const inside = bytes[skipSpace(bytes, at, 1)]
    if ((at === start || bytes[at - 1] === NEWLINE) && (inside === OPEN || inside === CLOSE)) return at + 1
  }
  return undefined
}

/**
 * Finds the start of the last row after `from`, and the comma before it. It looks for `,["`, because only a
 * row is an array that follows a comma and starts with a string.
 */
function lastRowAt(bytes: Uint8Array, from: number): { comma: number; row: number } | undefined {
  for (let row = bytes.lastIndexOf(OPEN); row > from; row = bytes.lastIndexOf(OPEN, row - 1)) {
    const comma = skipSpace(bytes, row, -1)
    if (bytes[comma] === COMMA && bytes[skipSpace(bytes, row, 1)] === QUOTE) return { comma, row }
  }
  return undefined
}

/** Returns the position of the nearest byte after or before `from` that is not white space. */
function skipSpace(bytes: Uint8Array, from: number, step: 1 | -1): number {
  let at = from + step
  while ((bytes[at] ?? Number.POSITIVE_INFINITY) <= SPACE) at += step
  return at
}
