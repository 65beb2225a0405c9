/** The Disk implementation on one directory of the local file system. */
import { type FileHandle, open, readdir, readFile, rename, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { findShortage } from './free-space.ts'
import { SMALL_FILE_BYTES_MAX } from '#base/io/storage/disk-floor.ts'
import type { Disk, DiskFile } from '#base/io/storage/disk.ts'
import { readFully } from './read-fully.ts'
import { makeDirectory } from './make-directory.ts'
import { readUncached } from './read-uncached.ts'

/**
 * Creates a Disk on `dir`, and creates the directory if it is missing.
 *
 * @param floorBytes the disk space that must stay free. With less, a write fails with disk/full, unless it
 * lies within the first `SMALL_FILE_BYTES_MAX` bytes of its file.
 * @throws Fault disk/not-writable
 */
export function createDisk(dir: string, floorBytes = 0): Disk {
  try {
    makeDirectory(dir)
  } catch (error) {
    throw toDiskFault(error, dir)
  }

  const syncDirectory = (): Promise<void> =>
    guard(dir, async () => {
      const handle = await open(dir, 'r')
      try {
        await handle.sync()
      } finally {
        await handle.close()
      }
    })

  return {
    list: () => guard(dir, async () => (await readdir(dir)).sort()),
    open: (name) =>
      guard(join(dir, name), async () =>
        createFile(await openOrCreate(join(dir, name)), join(dir, name), floorBytes),
      ),
    read: (name, offset, length, mode) =>
      guard(join(dir, name), async () => {
        const uncached = mode && (await readUncached(join(dir, name), offset, length))
        if (uncached) return uncached

        await using handle = await open(join(dir, name), 'r')
        return await readFully(handle, offset, length)
      }),
    remove: (name) => guard(join(dir, name), () => unlink(join(dir, name))),
    async replace(name, bytes) {
      const path = join(dir, name)
      await guard(path, async () => {
        const handle = await open(`${path}.new`, 'w')
        try {
          await handle.writeFile(bytes)
          await handle.sync()
        } finally {
          await handle.close()
        }
        await rename(`${path}.new`, path)
      })
      await syncDirectory()
    },
    async readAll(name) {
      try {
        return (await readUncached(join(dir, name))) ?? new Uint8Array(await readFile(join(dir, name)))
      } catch (error) {
        if (codeOf(error) === 'ENOENT') return undefined
        throw toDiskFault(error, join(dir, name))
      }
    },
    syncDirectory,
  }
}

async function openOrCreate(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'r+')
  } catch (error) {
    if (codeOf(error) !== 'ENOENT') throw error
    return open(path, 'w+')
  }
}

function createFile(handle: FileHandle, path: string, floorBytes: number): DiskFile {
  return {
    size: () => guard(path, async () => (await handle.stat()).size),
    read: (offset, length) => guard(path, () => readFully(handle, offset, length)),
    write: (offset, parts) =>
      guard(path, async () => {
        const bytes = parts.reduce((sum, { length }) => sum + length, 0)

        const hasFloor = floorBytes > 0 && offset + bytes > SMALL_FILE_BYTES_MAX
        const shortage = hasFloor ? findShortage(path, floorBytes) : undefined
        if (shortage !== undefined) throw new Fault('disk/full', shortage, { path })

        // Continue after a short write, so that a full disk surfaces as an error.
        let rest = parts.map((part) => part).filter(({ length }) => length > 0)
        for (let at = offset; rest.length > 0;) {
          const { bytesWritten } = await handle.writev(rest, at)
          at += bytesWritten
          rest = skipBytes(rest, bytesWritten)
        }
      }),
    sync: () => guard(path, () => handle.datasync()),
    truncate: (size) => guard(path, () => handle.truncate(size)),
    close: () => guard(path, () => handle.close()),
  }
}

/** Returns what remains of `parts` after their first `written` bytes. */
function skipBytes(parts: readonly Uint8Array[], written: number): Uint8Array[] {
  const rest: Uint8Array[] = []
  let skip = written
  for (const part of parts) {
    const taken = Math.min(skip, part.length)
    skip -= taken
    if (taken < part.length) rest.push(part.subarray(taken))
  }
  return rest
}

/** Runs a file operation on `path`, and converts its error to a disk Fault. */
async function guard<T>(path: string, act: () => Promise<T>): Promise<T> {
  try {
    return await act()
  } catch (error) {
    throw toDiskFault(error, path)
  }
}

function codeOf(error: unknown): string | undefined {
  return (error as NodeJS.ErrnoException).code
}

function toDiskFault(error: unknown, path: string): Fault {
  if (error instanceof Fault) return error

  const code = codeOf(error)
  if (code === 'ENOSPC' || code === 'EDQUOT')
    return new Fault(
      'disk/full',
      `no space left for ${path}: free disk space, and writing resumes automatically`,
      { path },
      { cause: error },
    )

  if (code === 'EACCES' || code === 'EPERM' || code === 'EROFS' || code === 'ENOTDIR' || code === 'EEXIST') {
    return new Fault(
      'disk/not-writable',
      `${path} cannot be written: ${messageOf(error)}`,
      { path },
      { cause: error },
    )
  }

  return new Fault(
    'disk/failed',
    `disk I/O failed on ${path}: ${messageOf(error)}`,
    { path },
    { cause: error },
  )
}
