/**
 * The folder of an execution client as chunks. The client must have stopped cleanly: geth opens a copy of its living folder
 * at its last flush, and drops all later blocks. Most files of a database never change, so a later copy writes few chunks.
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
/** Paths of keys, passwords, hidden files and geth's console history. Every member can read a copy. */
const PRIVATE = /jwt|secret|nodekey|keystore|passw|(^|\/)\.|(^|[/.])(key|pem|toml)$|^history$|^lost\+found/i
/** The first mark lists the files that a restore writes. It becomes the second, which stays until the client has started. */
const [UNFINISHED, UNSTARTED] = ['.drover-is-restoring', '.drover-has-restored']

interface Deps {
  readonly repository: Repository
  readonly step: ProgressCallback
}

/** @throws Fault snapshot/client, snapshot/storage */
export function copyClient(folder: string, { repository, step }: Deps): Promise<ClientBackup['files']> {
  return explained(folder, async () => {
    if (existsSync(join(folder, UNFINISHED))) throw new Error('a restore was interrupted there')
    const before = filesIn(folder)
    if (before.length === 0) throw new Error('it has no files')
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
        await step("copying the client's folder", (doneBytes += piece.length) / allBytes)
      }
    })
    if (JSON.stringify(filesIn(folder)) !== JSON.stringify(before))
      throw new Error('it changed meanwhile: stop the client first')
    return files
  })
}

/**
 * Fills a folder that has only private files, or whose restore was interrupted. A folder with other files stays as it is.
 * @param find gives copies, which are tried in turn
 * @param start runs after a restore, and at each later call until it has succeeded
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
    // Keeps the pieces that an earlier attempt has written.
    let kept = 0
    for (let at = 0; kept < blobs.length; at += (blobs[kept++] as Blob).bytes) {
      const { hash, bytes } = blobs[kept] as Blob
      if ((await repository.hashOf(await readFully(file, at, bytes))) !== hash) break
    }
    await file.truncate(bytesOf(blobs.slice(0, kept)))
    for (const [i, blob] of blobs.entries()) {
      if (i >= kept) await file.writeFile(await repository.get(blob))
      await step("restoring the client's folder", (doneBytes += blob.bytes) / allBytes)
    }
    await file.sync()
  })
  for (const inner of new Set([...paths].map(dirname))) await createDisk(join(folder, inner)).syncDirectory()
  await rename(join(folder, UNFINISHED), join(folder, UNSTARTED))
  await createDisk(folder).syncDirectory()
}

/** Removes only files that an earlier attempt has written. */
async function beginFilling(folder: string, paths: ReadonlySet<string>): Promise<void> {
  const wrong = [...paths].find((path) => isPrivate(path) || path.startsWith(sep))
  if (wrong !== undefined) throw new Error(`the copy names ${wrong}, which no copy may have`)
  const mark = join(folder, UNFINISHED)
  const written = new Set(existsSync(mark) ? readFileSync(mark, 'utf8').split('\0') : [])
  const there = filesIn(folder).map(({ path }) => path)
  const foreign = there.find((path) => !written.has(path))
  if (foreign !== undefined)
    throw new Error(
      `a restore was interrupted there, and ${foreign} has come since. Empty the folder, or remove ${mark} to keep it as it is`,
    )
  refuseLocked(folder)
  for (const path of there) if (!paths.has(path)) await rm(join(folder, path))
  await createDisk(folder).replace(UNFINISHED, utf8([...paths].join('\0')))
}

export const isPrivate = (path: string): boolean => PRIVATE.test(path)

/** Relative paths of files and links. A private folder counts as one file. */
export function pathsIn(root: string, folder = root): string[] {
  return readdirSync(folder, { withFileTypes: true })
    .flatMap((entry) => {
      const path = relative(root, join(folder, entry.name))
      if (isPrivate(path) || entry.isFile() || entry.isSymbolicLink()) return path
      return entry.isDirectory() ? pathsIn(root, join(root, path)) : []
    })
    .sort()
}

/** The client's user could point a link at files that only the user of this command may read. */
function filesIn(root: string) {
  return pathsIn(root)
    .filter((path) => !isPrivate(path))
    .map((path) => {
      const stats = lstatSync(join(root, path))
      if (stats.isSymbolicLink())
        throw new Error(`${path} is a link, and links are not followed: mount its target there`)
      return { path, mode: stats.mode & 0o777, size: stats.size, ino: stats.ino, mtimeMs: stats.mtimeMs }
    })
}

/** A database holds a lock on one of its files while it runs. */
function refuseLocked(folder: string): void {
  const locks = existsSync('/proc/locks') ? readFileSync('/proc/locks', 'utf8') : ''
  const locked = filesIn(folder).find(
    ({ path, ino }) => /lock|\.lck$/i.test(basename(path)) && locks.includes(`:${ino} `),
  )
  if (locked !== undefined)
    throw new Error(`a process holds ${locked.path}: stop the client first, and wait until it has ended`)
}

async function explained<T>(folder: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'snapshot/client',
      `the client's folder ${folder} cannot be used: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
}

/** Runs an operator's command in a shell. @throws Fault snapshot/command */
export function runShell(command: string, variables: Readonly<Record<string, string>> = {}): Promise<void> {
  return new Promise((done, fail) => {
    const failed = (why: unknown): void =>
      fail(new Fault('snapshot/command', `"${command}" has failed: ${messageOf(why)}`))
    spawn(command, {
      shell: true,
      stdio: ['ignore', 'inherit', 'inherit'],
      env: { ...process.env, ...variables },
    })
      .once('error', failed)
      .once('exit', (code, signal) => (code === 0 ? done() : failed(signal ?? `exit code ${code}`)))
  })
}
