/**
 * Object storage in a local directory, with one file per object. New files inherit the directory's
 * permissions, so that every user who may write to the directory can also replace and delete them.
 */
import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { open, readdir, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { createSpaceClaim, requireFreeSpace } from '#base/io/node/disk/free-space.ts'
import { SMALL_FILE_BYTES_MAX } from '#base/io/storage/disk-floor.ts'
import { readFully } from '#base/io/node/disk/read-fully.ts'
import type { ObjectInfo, ObjectFiles, ObjectStore } from '#base/io/storage/object-store.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { inheritPermissions } from '#base/io/node/disk/permissions.ts'
import { closeWhenLoaded, openForReading, readRange } from '#store/lmdb/page-loader.ts'

/** Age at which a file is reopened, so that repaired files are seen and deleted ones are freed. */
const OPEN_FILE_TTL_MS = 2_000
/** Chunk files that one thread keeps open. */
const OPEN_FILES_MAX = 256

/**
 * Opens the directory `root` as object storage. Writes are atomic and flushed to disk. The methods throw
 * Fault snapshot/storage.
 * @param freeBytesMin disk space that writes must leave free
 */
export function openDirectoryStorage(root: string, freeBytesMin = 0): ObjectStore {
  const failed = (cause: unknown): never => {
    throw new Fault('snapshot/storage', `cannot access ${root}: ${messageOf(cause)}`, { root }, { cause })
  }
  const absent = (cause: unknown): undefined =>
    (cause as NodeJS.ErrnoException).code === 'ENOENT' ? undefined : failed(cause)

  return {
    address: root,
    space: createSpaceClaim(root, freeBytesMin),
    async list(folder) {
      const listed: ObjectInfo[] = []
      for (const file of (await readdir(join(root, folder)).catch(absent)) ?? []) {
        const found = await stat(join(root, folder, file)).catch(absent)
        if (found?.isFile()) listed.push({ file, bytes: found.size, writtenAtMs: Math.floor(found.mtimeMs) })
      }
      return listed
    },
    get: (name) => readWhole(join(root, name)).catch(absent),
    put: (name, bytes) => replace(join(root, name), bytes, freeBytesMin).catch(failed),
    remove: (name) => rm(join(root, name), { force: true }).catch(failed),
  }
}

async function readWhole(path: string): Promise<Uint8Array> {
  await using file = await open(path, 'r')
  return await readFully(file, 0, (await file.stat()).size)
}

/** Writes a file atomically and durably, by way of a temporary file that is then renamed. */
async function replace(path: string, bytes: Uint8Array, freeBytesMin: number): Promise<void> {
  const made = makeDirectory(dirname(path))
  if (made !== undefined) await inheritPermissions(dirname(path))

  // Exempt small files from the check of free space, because deleting old data needs some, such as locks.
  if (bytes.length > SMALL_FILE_BYTES_MAX) requireFreeSpace(dirname(path), freeBytesMin, bytes.length)

  const unfinished = `${path}.${randomUUID()}`
  try {
    await writeFile(unfinished, bytes, { flush: true })
    await inheritPermissions(unfinished)
    await rename(unfinished, path)
  } catch (error) {
    await rm(unfinished, { force: true })
    throw error
  }

  // Sync the directory, so that the rename survives a power cut.
  await using folder = await open(dirname(path), 'r')
  await folder.sync()
}

/**
 * Opens the directory `root` for synchronous reads of its objects, with a cache of open files. A missing or
 * unreadable file reads as 0 bytes, or as undefined in `readAll`.
 * @param keptOpen `briefly` closes the file after each read, so that a replaced file is seen at once
 */
export function openDirectoryFiles(
  root: string,
  keptOpen: 'briefly' | 'for a while',
): ObjectFiles & { close(): void } {
  const files = new Map<string, number>()
  let timer: NodeJS.Timeout | undefined

  const forget = (name: string): void => {
    closeWhenLoaded(files.get(name) as number)
    files.delete(name)
  }

  const close = (): void => {
    clearTimeout(timer)
    timer = undefined
    for (const name of files.keys()) forget(name)
  }

  const openFile = (name: string): number | undefined => {
    const file = openForReading(join(root, name))
    if (file !== undefined) files.set(name, file)
    if (files.size > OPEN_FILES_MAX) forget(files.keys().next().value as string)
    timer ??= setTimeout(close, OPEN_FILE_TTL_MS).unref()
    return file
  }

  return {
    read(name, offset, into) {
      const file = files.get(name) ?? openFile(name)
      const length = file === undefined ? 0 : readRange(file, offset, into)
      if (keptOpen === 'briefly') close()
      return length
    },
    readAll: (name) => ifPossible(() => new Uint8Array(readFileSync(join(root, name)))),
    close,
  }
}
