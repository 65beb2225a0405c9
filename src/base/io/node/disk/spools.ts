/**
 * Spools (temporary files for large responses) in one directory that all threads of a process share.
 *
 * The space in use is computed from the directory itself. No file stays open between calls, so a terminated
 * thread leaves only a file behind, which is deleted when it expires.
 */
import { randomUUID } from 'node:crypto'
import {
  appendFileSync,
  close,
  closeSync,
  openSync,
  readdirSync,
  readSync,
  statSync,
  truncateSync,
  unlinkSync,
} from 'node:fs'
import { appendFile } from 'node:fs/promises'
import { extname, join } from 'node:path'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { freeDiskBytes } from './free-space.ts'
import { ifPossible } from './if-possible.ts'
import { release } from '#base/lib/bytes.ts'
import type { Spool, Spools } from '#base/io/storage/spools.ts'
import { openReadable } from './readable-file.ts'
import { makeDirectory } from './make-directory.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { Fault } from '#base/lib/fault.ts'

/** The size of the pieces in which a spool is streamed. */
const PIECE_BYTES = 1024 * 1024
/** A spool has one checksum for each page of this size. */
const PAGE_BYTES = 16 * 1024

export interface SpoolLimits extends Pick<Spools, 'responseBytesMax'> {
  /** The limit for all spools together. */
  readonly bytesMax: number
  /** The limit for the spools of one caller. */
  readonly callerBytesMax: number
  /** Disk space that spools must leave free. */
  readonly freeBytesMin: number
  /** A spool expires this long after its last write. */
  readonly ageMaxMs: number
}

/** Creates a Spools implementation that keeps its files in `dir`. */
export function createSpools(
  dir: string,
  { responseBytesMax, bytesMax, callerBytesMax, freeBytesMin, ageMaxMs }: SpoolLimits,
): Spools {
  const drop = (name: string): void => {
    // Keep the file open while unlinking it. Freeing a large file's pages is slow, and this defers the work
    // to `close`, which runs in the background.
    const file = ifPossible(() => openSync(join(dir, name), 'r'))
    ifPossible(() => unlinkSync(join(dir, name)))
    if (file !== undefined) close(file, () => {})
  }

  /**
   * Deletes expired files, and returns by how many bytes the spool named `own` may still grow, within both
   * the total limit and that of its caller.
   */
  const sweep = (own: string): number => {
    let leftInTotal = bytesMax
    let leftForCaller = callerBytesMax
    for (const name of readdirSync(dir)) {
      const stat = statSync(join(dir, name), { throwIfNoEntry: false })
      if (stat === undefined || Date.now() - stat.mtimeMs > ageMaxMs) {
        drop(name)
        continue
      }

      // A file's extension identifies the caller for whom the spool was created.
      leftInTotal -= stat.size
      if (extname(name) === extname(own)) leftForCaller -= stat.size
    }
    return Math.min(leftInTotal, leftForCaller)
  }

  const hasCapacity = (spool: Spool, { length }: Uint8Array): boolean => {
    if (spool.length === 0) makeDirectory(dir)
    return length <= sweep(spool.name) && freeDiskBytes(dir) - length >= freeBytesMin
  }

  /** Truncates the partial write that a full disk has left, and returns false. Rethrows any other error. */
  const undoIfFull = ({ name, length }: Spool, error: unknown): false => {
    if (!['ENOSPC', 'EDQUOT'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    ifPossible(() => truncateSync(join(dir, name), length))
    return false
  }

  const readAt: Spools['readAt'] = (spool, offset, length) => {
    const path = join(dir, spool.name)
    // Read whole pages, because only whole pages can be verified.
    const from = offset - (offset % PAGE_BYTES)
    const to = Math.min(Math.ceil((offset + length) / PAGE_BYTES) * PAGE_BYTES, spool.length)

    const file = openSync(path, 'r')
    const pages = new Uint8Array(to - from)
    try {
      const bytesRead = readSync(file, pages, 0, pages.length, from)
      verify(pages.subarray(0, bytesRead), spool, { path, from, to })
      return pages.slice(offset - from, offset - from + length)
    } finally {
      closeSync(file)
    }
  }

  return {
    responseBytesMax,
    readAt,
    readAll: (spool) => checkedRange(spool, { path: join(dir, spool.name), from: 0, to: spool.length }),
    drop: ({ name }) => drop(name),
    create: (callerKey) => ({ name: `${randomUUID()}.${callerKey ?? 'own'}`, length: 0, checksums: [] }),
    append(spool, bytes) {
      try {
        if (!hasCapacity(spool, bytes)) return false
        appendFileSync(join(dir, spool.name), bytes)
      } catch (error) {
        return undoIfFull(spool, error)
      }
      extend(spool, bytes)
      return true
    },
    async write(spool, bytes) {
      try {
        if (!hasCapacity(spool, bytes)) return false
        await appendFile(join(dir, spool.name), bytes)
      } catch (error) {
        return undoIfFull(spool, error)
      }
      extend(spool, bytes)
      return true
    },
    truncate(spool, length) {
      const pages = Math.floor(length / PAGE_BYTES)
      const rest = readAt(spool, pages * PAGE_BYTES, length % PAGE_BYTES)
      truncateSync(join(dir, spool.name), length)

      // Recompute the checksum of the last, partial page.
      spool.checksums.length = pages
      spool.length = pages * PAGE_BYTES
      extend(spool, rest)
    },
    read: (spool) => streamOf(spool, join(dir, spool.name), () => drop(spool.name)),
  }
}

/** Updates a spool's length and checksums after `bytes` were appended to its file. */
function extend(spool: Spool, bytes: Uint8Array): void {
  for (let at = 0; at < bytes.length;) {
    const page = Math.floor(spool.length / PAGE_BYTES)
    const part = bytes.subarray(at, at + PAGE_BYTES - (spool.length % PAGE_BYTES))
    spool.checksums[page] = checksum(part, spool.checksums[page])
    spool.length += part.length
    at += part.length
  }
}

interface Range {
  readonly path: string
  readonly from: number
  readonly to: number
}

/** Checks the pages that were read from a range against the spool's checksums. @throws Fault disk/failed */
function verify(pages: Uint8Array, { checksums }: Spool, { path, from, to }: Range): void {
  for (let at = from; at < to; at += PAGE_BYTES)
    if (checksum(pages.subarray(at - from, at - from + PAGE_BYTES)) !== checksums[at / PAGE_BYTES])
      throw new Fault('disk/failed', `${path} is damaged after byte ${at}: check the disk`, { path })
}

/** Streams a spool in pieces, and calls `drop` when the stream ends, fails or is cancelled. */
function streamOf(spool: Spool, path: string, drop: () => void): ByteStream {
  let offset = 0
  let piece: Uint8Array | undefined
  return {
    cancel: drop,
    async next() {
      // Free the previous piece now, without waiting for the garbage collector.
      if (piece !== undefined) release(new Uint8Array(piece.buffer))
      piece = undefined

      try {
        const to = Math.min(offset + PIECE_BYTES, spool.length)
        const read = await checkedRange(spool, { path, from: offset, to })
        offset += read.length
        if (read.length > 0) piece = read
        return piece && [piece]
      } finally {
        if (piece === undefined) drop()
      }
    },
  }
}

/** Reads a range of a spool that begins at a page boundary, and verifies its checksums. */
async function checkedRange(spool: Spool, range: Range): Promise<Uint8Array> {
  const file = await openReadable(range.path)
  try {
    const bytes = await file.read(range.from, range.to - range.from)
    verify(bytes, spool, range)
    return bytes
  } finally {
    await file.close()
  }
}
