/**
 * Backs up and restores the data directory of an execution client as content-addressed chunks.
 *
 * The client must have stopped cleanly: given a copy of a live data directory, geth rewinds to its last flush
 * and drops all later blocks. Most database files never change, so later backups write few chunks.
 */
import { spawn } from 'node:child_process'
import { existsSync, lstatSync, readdirSync, readFileSync } from 'node:fs'
import { constants, mkdir, open, rename, rm } from 'node:fs/promises'
import { basename, dirname, join, relative, sep } from 'node:path'
import { utf8 } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { readFully } from '#io/node/disk/read-fully.ts'
import { CHUNK_BYTES_MAX } from '#snapshot/limits.ts'
import { blobsOfClient } from '#snapshot/repository/prune.ts'
import { type ClientBackup, inParallel, type Repository } from '#snapshot/repository/repository.ts'
import type { ProgressCallback } from '#snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { bytesOf } from '#store/chunks/manifest.ts'

const { O_APPEND, O_CREAT, O_NOFOLLOW, O_RDONLY, O_RDWR } = constants
/**
 * Paths that are never backed up, because every member can read a backup: keys, passwords, hidden files and
 * geth's console history.
 */
const PRIVATE = /jwt|secret|nodekey|keystore|passw|(^|\/)\.|(^|[/.])(key|pem|toml)$|^history$|^lost\+found/i
/**
 * Marker files. The first lists the files that a restore is writing. On completion it is renamed to the
 * second, which remains until the client has started.
 */
const [UNFINISHED, UNSTARTED] = ['.drover-is-restoring', '.drover-has-restored']

interface Deps {
  readonly repository: Repository
  readonly step: ProgressCallback
}

/**
 * Stores all non-private files of a stopped client's data directory in the repository, and returns their
 * list.
 *
 * @throws Fault snapshot/client, snapshot/storage
 */
export function copyClient(folder: string, { repository, step }: Deps): Promise<ClientBackup['files']> {
  return explained(folder, async () => {
    if (existsSync(join(folder, UNFINISHED))) throw new Error('it contains an interrupted restore')
    const before = filesIn(folder)
    if (before.length === 0) throw new Error('it contains no files')
    refuseLocked(folder)
    const [isThere, allBytes] = [
      await repository.inventory(),
      before.reduce((sum, { size }) => sum + size, 0),
    ]
    const files = before.map(({ path, mode }) => ({ path, mode, blobs: [] as Blob[] }))
    let doneBytes = 0
    await inParallel(files, async ({ path, blobs }) => {
      await using file = await open(join(folder, path), O_RDONLY | O_NOFOLLOW)
      for (let at = 0, { size } = await file.stat(); at < size; at += CHUNK_BYTES_MAX) {
        const piece = await readFully(file, at, Math.min(CHUNK_BYTES_MAX, size - at))
        blobs.push(await repository.put(piece, isThere))
        await step("copying the client's data directory", (doneBytes += piece.length) / allBytes)
      }
    })
    if (JSON.stringify(filesIn(folder)) !== JSON.stringify(before))
      throw new Error('it changed during the backup: stop the client first')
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
  folder: string,
  {
    find,
    start,
  }: { readonly find: () => Promise<readonly ClientBackup[]>; readonly start: () => Promise<void> },
  deps: Deps,
): Promise<void> {
  return explained(folder, async () => {
    await mkdir(folder, { recursive: true })
    const isToFill = existsSync(join(folder, UNFINISHED)) || pathsIn(folder).every(isPrivate)
    const copies = isToFill ? await find() : []
    for (const copy of copies) {
      try {
        await fill(folder, copy, deps)
        break
      } catch (error) {
        if (faultCode(error) !== 'snapshot/damaged' || copy === copies.at(-1)) throw error
      }
    }
    if (existsSync(join(folder, UNSTARTED)))
      await start().then(() => rm(join(folder, UNSTARTED), { force: true }))
  })
}

async function fill(folder: string, copy: ClientBackup, { repository, step }: Deps): Promise<void> {
  const paths = new Set(copy.files.map(({ path }) => path))
  await beginFilling(folder, paths)
  const allBytes = bytesOf(blobsOfClient(copy))
  let doneBytes = 0
  await inParallel(copy.files, async ({ path, mode, blobs }) => {
    await mkdir(dirname(join(folder, path)), { recursive: true })
    await using file = await open(
      join(folder, path),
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
      if (i >= kept) await file.writeFile(await repository.get(blob))
      await step("restoring the client's data directory", (doneBytes += blob.bytes) / allBytes)
    }
    await file.sync()
  })
  for (const inner of new Set([...paths].map(dirname))) await createDisk(join(folder, inner)).syncDirectory()
  await rename(join(folder, UNFINISHED), join(folder, UNSTARTED))
  await createDisk(folder).syncDirectory()
}

/** Prepares the directory and writes the marker. It deletes only files that an earlier attempt wrote. */
async function beginFilling(folder: string, paths: ReadonlySet<string>): Promise<void> {
  const wrong = [...paths].find((path) => isPrivate(path) || path.startsWith(sep))
  if (wrong !== undefined) throw new Error(`the backup contains the forbidden path ${wrong}`)
  const mark = join(folder, UNFINISHED)
  const written = new Set(existsSync(mark) ? readFileSync(mark, 'utf8').split('\0') : [])
  const there = filesIn(folder).map(({ path }) => path)
  const foreign = there.find((path) => !written.has(path))
  if (foreign !== undefined)
    throw new Error(
      `${foreign} was added after an interrupted restore; empty the directory, or delete ${mark} to keep it as it is`,
    )
  refuseLocked(folder)
  for (const path of there) if (!paths.has(path)) await rm(join(folder, path))
  await createDisk(folder).replace(UNFINISHED, utf8([...paths].join('\0')))
}

export const isPrivate = (path: string): boolean => PRIVATE.test(path)

/**
 * Lists the relative paths of all files and symbolic links under `root`. A private directory counts as one
 * entry.
 */
export function pathsIn(root: string, folder = root): string[] {
  return readdirSync(folder, { withFileTypes: true })
    .flatMap((entry) => {
      const path = relative(root, join(folder, entry.name))
      if (isPrivate(path) || entry.isFile() || entry.isSymbolicLink()) return path
      return entry.isDirectory() ? pathsIn(root, join(root, path)) : []
    })
    .sort()
}

/**
 * Lists the non-private files with their metadata. Symbolic links are rejected, because the client's user
 * could point one at a file that only the user of this command may read.
 */
function filesIn(root: string) {
  return pathsIn(root)
    .filter((path) => !isPrivate(path))
    .map((path) => {
      const stats = lstatSync(join(root, path))
      if (stats.isSymbolicLink())
        throw new Error(`${path} is a symbolic link, which is not followed: mount its target there instead`)
      return { path, mode: stats.mode & 0o777, size: stats.size, ino: stats.ino, mtimeMs: stats.mtimeMs }
    })
}

/** Detects a running client by the file lock that its database holds. */
function refuseLocked(folder: string): void {
  const locks = existsSync('/proc/locks') ? readFileSync('/proc/locks', 'utf8') : ''
  const locked = filesIn(folder).find(
    ({ path, ino }) => /lock|\.lck$/i.test(basename(path)) && locks.includes(`:${ino} `),
  )
  if (locked !== undefined)
    throw new Error(
      `${locked.path} is locked by another process: stop the client first, and wait for it to exit`,
    )
}

async function explained<T>(folder: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'snapshot/client',
      `cannot use client data directory ${folder}: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
}

/** Runs an operator's command in a shell. @throws Fault snapshot/command */
export function runShell(command: string, variables: Readonly<Record<string, string>> = {}): Promise<void> {
  return new Promise((done, fail) => {
    const failed = (why: unknown): void =>
      fail(new Fault('snapshot/command', `command "${command}" failed: ${messageOf(why)}`))
    spawn(command, {
      shell: true,
      stdio: ['ignore', 'inherit', 'inherit'],
      env: { ...process.env, ...variables },
    })
      .once('error', failed)
      .once('exit', (code, signal) => (code === 0 ? done() : failed(signal ?? `exit code ${code}`)))
  })
}
