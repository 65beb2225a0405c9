/**
 * File format of the control store's Raft snapshots: a sequence of chunks. A chunk is a run of rows from the
 * store's tables (keys, leases and sessions). It is the unit of writing, reading and transfer, and only one
 * is held in memory at a time. All integers are little-endian.
 *   chunk: u32 length | u32 CRC-32C of the rows, seeded with the chunk's offset | rows
 *   row:   u8 table | u32 length, key | u32 length, value | u64 revision (0: deleted) | u64 lease
 */
import type { Checksum } from '#base/io/record-log/segment.ts'
import type { DiskFile } from '#base/io/storage/disk.ts'
import { type Row, rowBytes } from '#cluster/control/server/store/table.ts'
import { LinkReader, LinkWriter } from '#cluster/link/codec/bytes.ts'
import { isUnreadable } from '#base/io/storage/unreadable.ts'

export const CHUNK_HEAD_BYTES = 8
/** Upper bound on a chunk's size. It exceeds `chunkBytes` (64 KiB by default) plus the longest row. */
const CHUNK_BYTES_MAX = 1024 * 1024

/**
 * Encodes rows as chunks.
 *
 * @param tables the rows of each table
 * @param chunkBytes a chunk ends with the row that reaches this size
 */
export function* encodeChunks(
  tables: readonly (readonly Row[])[],
  chunkBytes: number,
  checksum: Checksum,
): Generator<Uint8Array> {
  let pendingRows: [number, Row][] = []
  let offset = 0
  let bytes = 0

  /** Encodes the pending rows as a chunk, and starts the next one. */
  const finish = (): Uint8Array => {
    const writer = new LinkWriter(CHUNK_HEAD_BYTES + bytes).u32(bytes).u32(0)
    for (const [table, row] of pendingRows)
      writer.u8(table).text(row.key).text(row.value).u64(row.revision).u64(row.lease)
    const chunk = writer.done()
    new DataView(chunk.buffer, chunk.byteOffset).setUint32(4, checksumOf(chunk, offset, checksum), true)

    offset += chunk.length
    pendingRows = []
    bytes = 0
    return chunk
  }

  for (const [table, rows] of tables.entries()) {
    for (const row of rows) {
      pendingRows.push([table, row])
      bytes += rowBytes(row)
      if (bytes >= chunkBytes) yield finish()
    }
  }
  if (bytes > 0) yield finish()
}

/** Decodes the rows of a valid chunk, each with the index of its table. */
export function* rowsOf(chunk: Uint8Array): Generator<[table: number, Row]> {
  const reader = new LinkReader(chunk.subarray(CHUNK_HEAD_BYTES))
  while (reader.remaining() > 0)
    yield [
      reader.u8(),
      { key: reader.text(), value: reader.text(), revision: reader.u64(), lease: reader.u64() },
    ]
}

/** Reads the chunk at `offset`. Returns undefined unless a complete, valid chunk starts there. */
export async function readChunk(
  file: Pick<DiskFile, 'read'>,
  offset: number,
  checksum: Checksum,
): Promise<Uint8Array | undefined> {
  // Treat an unreadable sector like the end of the file.
  const read = (length: number): Promise<Uint8Array> =>
    file
      .read(offset, length)
      .catch((error: unknown) => (isUnreadable(error) ? new Uint8Array() : Promise.reject(error)))

  const head = await read(CHUNK_HEAD_BYTES)
  if (head.length < CHUNK_HEAD_BYTES) return undefined
  const chunk = await read(Math.min(CHUNK_HEAD_BYTES + new LinkReader(head).u32(), CHUNK_BYTES_MAX))
  return isValidChunk(chunk, offset, checksum) ? chunk : undefined
}

/** Checks a chunk's length, and its checksum for this offset in the file. */
export function isValidChunk(chunk: Uint8Array, offset: number, checksum: Checksum): boolean {
  if (chunk.length <= CHUNK_HEAD_BYTES) return false
  const head = new LinkReader(chunk)
  return head.u32() === chunk.length - CHUNK_HEAD_BYTES && head.u32() === checksumOf(chunk, offset, checksum)
}

function checksumOf(chunk: Uint8Array, offset: number, checksum: Checksum): number {
  return checksum(chunk.subarray(CHUNK_HEAD_BYTES), offset >>> 0)
}
