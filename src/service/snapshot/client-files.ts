/**
 * Backs up and restores the data directory of a node as content-addressed chunks.
 *
 * The node must have stopped cleanly: given a copy of a live data directory, geth rewinds to its last flush
 * and drops all later blocks. Most database files never change, so later backups write few chunks.
 */
import { spawn } from 'node:child_process'
import { existsSync, lstatSync, readdirSync, readFileSync } from 'node:fs'
import { constants, open, rename, rm } from 'node:fs/promises'
import { basename, dirname, join, relative, sep } from 'node:path'
import { utf8 } from '#lib/bytes.ts'
import { createSpaceClaim, requireFreeSpace } from '#io/node/disk/free-space.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import { directoryBytes } from '#io/node/process/usage.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { readFully } from '#io/node/disk/read-fully.ts'
import { CHUNK_BYTES_MAX } from '#snapshot/limits.ts'
import { blobsOfClient } from '#snapshot/repository/prune.ts'
import { type ClientBackup, inParallel, type Repository } from '#snapshot/repository/repository.ts'
import type { ProgressCallback } from '#snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import { makeDirectory } from '#io/node/disk/make-directory.ts'

const { O_APPEND, O_CREAT, O_NOFOLLOW, O_RDONLY, O_RDWR } = constants
/**
 * Paths that are never backed up, because every member can read a backup: keys, passwords, hidden files and
 * geth's console history.
 */
const PRIVATE = /jwt|secret|nodekey|keystore|passw|(^|\/)\.|(^|[/.])(key|pem|toml)$|^history$|^lost\+found/i
/**
 * Marker files. The first lists the files that a restore is writing. On completion it is renamed to the
 * second, which remains until the node has started.
 */
const [UNFINISHED, UNSTARTED] = ['.drover-is-restoring', '.drover-has-restored']

interface Deps {
  /** Disk space that a restore must leave free. */
  readonly floorBytes?: number
  readonly repository: Repository
  readonly step: ProgressCallback
}

/**
 * Stores all non-private files of a stopped node's data directory in the repository, and returns their list.
 *
 * @throws Fault snapshot/client, snapshot/storage
 */
export function backUpClient(dir: string, { repository, step }: Deps): Promise<ClientBackup['files']> {
  return withClientFault(dir, async () => {
    if (existsSync(join(dir, UNFINISHED))) throw new Error('it contains an interrupted restore')
    const before = listFiles(dir)
    if (before.length === 0) throw new Error('it contains no files')
    rejectIfLocked(dir)
    const [exists, totalBytes] = [
      await repository.inventory(),
      before.reduce((sum, { size }) => sum + size, 0),
    ]
    const files = before.map(({ path, mode }) => ({ path, mode, blobs: [] as Blob[] }))
    let doneBytes = 0
    await inParallel(files, async ({ path, blobs }) => {
      await using file = await open(join(dir, path), O_RDONLY | O_NOFOLLOW)
      for (let at = 0, { size } = await file.stat(); at < size; at += CHUNK_BYTES_MAX) {
        const chunk = await readFully(file, at, Math.min(CHUNK_BYTES_MAX, size - at))
        blobs.push(await repository.put(chunk, exists))
        await step("copying the node's data directory", (doneBytes += chunk.length) / totalBytes)
      }
    })
    if (JSON.stringify(listFiles(dir)) !== JSON.stringify(before))
      throw new Error('it changed during the backup: stop the node first')
    return files
  })
}

/**
 * Restores a backup into a data directory that contains only private files, or an interrupted restore. A
 * directory with any other files is left untouched.
 *
 * @param find returns the candidate backups, which are tried in order
 * @param start runs after a restore, and on every later call until it has succeeded
 * @throws Fault snapshot/*
 */
export function restoreClient(
  dir: string,
  {
    find,
    start,
  }: { readonly find: () => Promise<readonly ClientBackup[]>; readonly start: () => Promise<void> },
  deps: Deps,
): Promise<void> {
  return withClientFault(dir, async () => {
    makeDirectory(dir)
    const needsRestore = existsSync(join(dir, UNFINISHED)) || listPaths(dir).every(isPrivate)
    const backups = needsRestore ? await find() : []
    for (const backup of backups) {
      try {
        await restoreBackup(dir, backup, deps)
        break
      } catch (error) {
        if (faultCode(error) !== 'snapshot/damaged' || backup === backups.at(-1)) throw error
      }
    }
    if (existsSync(join(dir, UNSTARTED))) await start().then(() => rm(join(dir, UNSTARTED), { force: true }))
  })
}

async function restoreBackup(dir: string, backup: ClientBackup, deps: Deps): Promise<void> {
  const { repository, step, floorBytes = 0 } = deps
  const paths = new Set(backup.files.map(({ path }) => path))
  await prepareRestore(dir, paths)
  const totalBytes = bytesOf(blobsOfClient(backup))
  createSpaceClaim(dir, floorBytes).check(totalBytes - (await directoryBytes(dir)))
  let doneBytes = 0
  await inParallel(backup.files, async ({ path, mode, blobs }) => {
    makeDirectory(dirname(join(dir, path)))
    await using file = await open(
      join(dir, path),
      O_RDWR | O_CREAT | O_APPEND | O_NOFOLLOW,
      (mode & 0o777) | 0o600,
    )
    // Keep the chunks that an earlier attempt already wrote.
    let kept = 0
    for (let at = 0; kept < blobs.length; at += (blobs[kept++] as Blob).bytes) {
      const { hash, bytes } = blobs[kept] as Blob
      if ((await repository.hashOf(await readFully(file, at, bytes))) !== hash) break
    }
    await file.truncate(bytesOf(blobs.slice(0, kept)))
    for (const [i, blob] of blobs.entries()) {
      requireFreeSpace(dir, floorBytes)
      if (i >= kept) await file.writeFile(await repository.get(blob))
      await step("restoring the node's data directory", (doneBytes += blob.bytes) / totalBytes)
    }
    await file.sync()
  })
  for (const inner of new Set([...paths].map(dirname))) await createDisk(join(dir, inner)).syncDirectory()
  await rename(join(dir, UNFINISHED), join(dir, UNSTARTED))
  await createDisk(dir).syncDirectory()
}

/** Prepares the directory and writes the marker. It deletes only files that an earlier attempt wrote. */
async function prepareRestore(dir: string, paths: ReadonlySet<string>): Promise<void> {
  const forbidden = [...paths].find((path) => isPrivate(path) || path.startsWith(sep))
  if (forbidden !== undefined) throw new Error(`the backup contains the forbidden path ${forbidden}`)
  const marker = join(dir, UNFINISHED)
  const written = new Set(existsSync(marker) ? readFileSync(marker, 'utf8').split('\0') : [])
  const existing = listFiles(dir).map(({ path }) => path)
  const foreign = existing.find((path) => !written.has(path))
  if (foreign !== undefined)
    throw new Error(
      `${foreign} was added after an interrupted restore; empty the directory, or delete ${marker} to keep it as it is`,
    )
  rejectIfLocked(dir)
  for (const path of existing) if (!paths.has(path)) await rm(join(dir, path))
  await createDisk(dir, floorOf('metadata')).replace(UNFINISHED, utf8([...paths].join('\0')))
}

/** Returns true for a file of the node that a backup must leave out, such as a key. */
export const isPrivate = (path: string): boolean => PRIVATE.test(path)

/**
 * Lists the relative paths of all files and symbolic links under `root`. A private directory counts as one
 * entry.
 */
export function listPaths(root: string, dir = root): string[] {
  return readdirSync(dir, { withFileTypes: true })
    .flatMap((entry) => {
      const path = relative(root, join(dir, entry.name))
      if (isPrivate(path) || entry.isFile() || entry.isSymbolicLink()) return path
      return entry.isDirectory() ? listPaths(root, join(root, path)) : []
    })
    .sort()
}

/**
 * Lists the non-private files with their metadata. Symbolic links are rejected, because the node's user
 * could point one at a file that only the user of this command may read.
 */
function listFiles(root: string) {
  return listPaths(root)
    .filter((path) => !isPrivate(path))
    .map((path) => {
      const stats = lstatSync(join(root, path))
      if (stats.isSymbolicLink())
        throw new Error(`${path} is a symbolic link, which is not followed: mount its target there instead`)
      return { path, mode: stats.mode & 0o777, size: stats.size, ino: stats.ino, mtimeMs: stats.mtimeMs }
    })
}

/** Detects a running node by the file lock that its database holds. */
function rejectIfLocked(dir: string): void {
  const locks = existsSync('/proc/locks') ? readFileSync('/proc/locks', 'utf8') : ''
  const locked = listFiles(dir).find(
    ({ path, ino }) => /lock|\.lck$/i.test(basename(path)) && locks.includes(`:${ino} `),
  )
  if (locked !== undefined)
    throw new Error(
      `${locked.path} is locked by another process: stop the node first, and wait for it to exit`,
    )
}

async function withClientFault<T>(dir: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'snapshot/client',
      `cannot use node data directory ${dir}: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
}

/** Runs an operator's command in a shell. @throws Fault snapshot/command */
export function runShell(command: string, variables: Readonly<Record<string, string>> = {}): Promise<void> {
  return new Promise((done, fail) => {
    const failed = (reason: unknown): void =>
      fail(new Fault('snapshot/command', `command "${command}" failed: ${messageOf(reason)}`))
    spawn(command, {
      shell: true,
      stdio: ['ignore', 'inherit', 'inherit'],
      env: { ...process.env, ...variables },
    })
      .once('error', failed)
      .once('exit', (code, signal) => (code === 0 ? done() : failed(signal ?? `exit code ${code}`)))
  })
}
