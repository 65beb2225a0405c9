/**
 * Streaming reader for chain files: concatenated RLP-encoded blocks, as nodes export them,
 * optionally including the genesis block. Memory use does not depend on the file size.
 */
import { blockFromRlp, type SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { decodeRlp, decodeRlpAt, encodeRlp } from '#chain/codec/rlp.ts'
import { concatBytes } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'

/** The file operations that the reader needs. */
export interface ReadableFile {
  size(): Promise<number>
  /** Reads `length` bytes at `offset`, or fewer at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>
}

/** One encoded block and its location in the file. */
export interface FileBlock {
  /** Byte offset of the block in the file. */
  readonly at: number
  readonly end: number
  readonly rlp: Uint8Array
}

const READ_BYTES = 4 * 1024 * 1024
/** Maximum size of a block. A longer RLP list is treated as malformed. */
const BLOCK_BYTES_MAX = 1024 * 1024 * 1024
const LIST_PREFIX = 0xc0
const LONG_LIST_PREFIX = 0xf7

/**
 * Yields each block of a chain file without decoding it.
 *
 * @throws Fault import/malformed if the file is truncated or is not a sequence of RLP lists
 */
export async function* readFileBlocks(file: ReadableFile): AsyncGenerator<FileBlock, void, undefined> {
  const size = await file.size()
  let buffer: Uint8Array = new Uint8Array(0)
  /** Offsets of the buffer in the file, and of the next block in the buffer. */
  let from = 0
  let next = 0
  const has = async (length: number): Promise<boolean> => {
    if (buffer.length - next >= length) return true
    const rest = buffer.subarray(next)
    const more = await file.read(from + buffer.length, Math.max(READ_BYTES, length - rest.length))
    from += next
    next = 0
    buffer = concatBytes(rest, more)
    return buffer.length >= length
  }
  while (from + next < size) {
    const at = from + next
    await has(LENGTH_BYTES_MAX)
    const length = lengthOf(buffer, next)
    if (length === undefined || length > BLOCK_BYTES_MAX) throw malformed(at, 'no block starts here')
    if (!(await has(length))) throw malformed(at, 'the file ends within a block')
    const rlp = buffer.slice(next, next + length)
    next += length
    yield { at, end: at + length, rlp }
  }
}

const LENGTH_BYTES_MAX = 5

/** Returns the length of the RLP list at `at` including its prefix, or undefined if no list starts there. */
function lengthOf(bytes: Uint8Array, at: number): number | undefined {
  const prefix = bytes[at] ?? 0
  if (prefix < LIST_PREFIX) return undefined
  if (prefix <= LONG_LIST_PREFIX) return 1 + prefix - LIST_PREFIX
  const lengthBytes = prefix - LONG_LIST_PREFIX
  if (lengthBytes >= LENGTH_BYTES_MAX) return undefined
  let length = 0
  for (let i = 1; i <= lengthBytes; i++) length = length * 256 + (bytes[at + i] ?? 0)
  return 1 + lengthBytes + length
}

/**
 * Decodes only a block's header, which is enough for blocks that are skipped.
 *
 * @param number the expected block number, if known, for error messages
 * @throws Fault import/malformed
 */
export function decodeFileHeader({ at, rlp }: FileBlock, number?: number): Header {
  return decoding(at, number, () => {
    const prefix = rlp[0] as number
    const from = prefix <= LONG_LIST_PREFIX ? 1 : 1 + prefix - LONG_LIST_PREFIX
    return headerFromRlp(encodeRlp(decodeRlpAt(rlp, from).item))
  })
}

/**
 * Decodes a full block, without senders.
 *
 * @throws Fault import/malformed
 */
export function decodeFileBlock({ at, rlp }: FileBlock, number: number): SenderlessBlock {
  return decoding(at, number, () => blockFromRlp(decodeRlp(rlp)))
}

function decoding<T>(at: number, number: number | undefined, decode: () => T): T {
  try {
    return decode()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    throw malformed(
      at,
      number === undefined ? messageOf(cause) : `in block ${number}, ${messageOf(cause)}`,
      cause,
    )
  }
}

function malformed(at: number, reason: string, cause?: unknown): Fault {
  return new Fault('import/malformed', `malformed chain file at byte ${at}: ${reason}`, { at }, { cause })
}
