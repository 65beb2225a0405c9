/**
 * Spools (temporary files for large responses) in one directory that all threads of a process share.
 *
 * The space in use is computed from the directory itself. No file stays open between calls, so a terminated
 * thread leaves only a file behind, which is deleted when it expires.
 */
import { randomUUID } from 'node:crypto'
import {
  appendFileSync,
  closeSync,
  openSync,
  readdirSync,
  readSync,
  rmSync,
  statSync,
  truncateSync,
} from 'node:fs'
import { extname, join } from 'node:path'
import type { ByteStream } from '#lib/byte-stream.ts'
import { freeDiskBytes } from './free-space.ts'
import { release } from '#lib/bytes.ts'
import type { Spools } from '#io/storage/spools.ts'
import { openReadable } from './readable-file.ts'
import { makeDirectory } from './make-directory.ts'

const PIECE_BYTES = 1024 * 1024

export interface SpoolLimits extends Pick<Spools, 'responseBytesMax'> {
  /** The limit for all spools together. */
  readonly bytesMax: number
  /** The limit for the spools of one caller. */
  readonly clientBytesMax: number
  /** Disk space that spools must leave free. */
  readonly freeBytesMin: number
  readonly ageMaxMs: number
}

/** Creates a Spools implementation that keeps its files in `dir`. */
export function createSpools(
  dir: string,
  { responseBytesMax, bytesMax, clientBytesMax, freeBytesMin, ageMaxMs }: SpoolLimits,
): Spools {
  const drop = (name: string): void => rmSync(join(dir, name), { force: true })
  /** Deletes expired files and returns the bytes that this spool may still use. */
  const sweep = (own: string): number => {
    let [all, ofCaller] = [bytesMax, clientBytesMax]
    for (const name of readdirSync(dir)) {
      const stat = statSync(join(dir, name), { throwIfNoEntry: false })
      if (stat === undefined || Date.now() - stat.mtimeMs > ageMaxMs) {
        drop(name)
        continue
      }
      all -= stat.size
      if (extname(name) === extname(own)) ofCaller -= stat.size
    }
    return Math.min(all, ofCaller)
  }
  return {
    responseBytesMax,
    drop,
    create(client) {
      makeDirectory(dir)
      return `${randomUUID()}.${client ?? 'own'}`
    },
    append(name, bytes) {
      if (bytes.length > sweep(name)) return false
      if (freeDiskBytes(dir) - bytes.length < freeBytesMin) return false
      appendFileSync(join(dir, name), bytes)
      return true
    },
    readAt(name, offset, length) {
      const [file, bytes] = [openSync(join(dir, name), 'r'), new Uint8Array(length)]
      try {
        return bytes.subarray(0, readSync(file, bytes, 0, length, offset))
      } finally {
        closeSync(file)
      }
    },
    truncate: (name, length) => truncateSync(join(dir, name), length),
    read: (name) => streamOf(join(dir, name), () => drop(name)),
  }
}

function streamOf(path: string, drop: () => void): ByteStream {
  let offset = 0
  let piece: Uint8Array | undefined
  return {
    cancel: drop,
    async next() {
      if (piece !== undefined) release(new Uint8Array(piece.buffer))
      piece = undefined
      try {
        const read = await pieceAt(path, offset)
        offset += read.length
        if (read.length > 0) piece = read
        return piece && [piece]
      } finally {
        if (piece === undefined) drop()
      }
    },
  }
}

async function pieceAt(path: string, offset: number): Promise<Uint8Array> {
  const file = await openReadable(path)
  try {
    return await file.read(offset, PIECE_BYTES)
  } finally {
    await file.close()
  }
}
