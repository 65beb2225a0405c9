/**
 * The folder of an execution client as chunks. The client must have stopped cleanly: geth opens a copy of its living folder
 * at its last flush, and drops all later blocks. Most files of a database never change, so a later copy writes few chunks.
 */
import { spawn } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { mkdir, open, rm, writeFile } from 'node:fs/promises'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import { Fault, messageOf } from '#kernel/fault.ts'
import { readFully } from '#platform/disk/read-fully.ts'
import { snapshotLimits } from '#roles/snapshots/limits.ts'
import { blobsOfClient } from '#roles/snapshots/repository/prune.ts'
import { type ClientCopy, inParallel, type Repository } from '#roles/snapshots/repository/repository.ts'
import type { Step } from '#roles/snapshots/repository/verify.ts'
import type { Blob } from '#state/chunks/chunk.ts'
import { bytesOf } from '#state/chunks/manifest.ts'

const PIECE_BYTES = snapshotLimits.chunkBytesMax.value
/** Keys of accounts, of the node and of its Engine API: of geth, reth, Erigon, Besu and Nethermind. */
const SECRET = /^(keystore|nodekey|jwtsecret|jwt\.hex|jwt-secret|discovery-secret|key)$/
const UNFINISHED = 'drover-is-restoring'

interface Parts {
  readonly repository: Repository
  readonly step: Step
}

/** @throws Fault snapshot/client, snapshot/storage */
export function copyClient(folder: string, { repository, step }: Parts): Promise<ClientCopy['files']> {
  return explained(folder, async () => {
    const before = filesIn(folder)
    if (before.length === 0) throw new Error('it has no files')
    refuseLocked(folder)
    const [isThere, allBytes] = [await repository.stock(), before.reduce((sum, { size }) => sum + size, 0)]
    const files = before.map(({ path, mode }) => ({ path, mode, blobs: [] as Blob[] }))
    let doneBytes = 0
    await inParallel(files, async ({ path, blobs }) => {
      await using file = await open(join(folder, path), 'r')
      for (let at = 0, { size } = await file.stat(); at < size; at += PIECE_BYTES) {
        const piece = await readFully(file, at, Math.min(PIECE_BYTES, size - at))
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
 * Fills a folder that is empty but for secrets, or whose restore was interrupted. False where it has other files.
 * @throws Fault snapshot/*
 */
export function restoreClient(
  folder: string,
  find: () => Promise<ClientCopy>,
  { repository, step }: Parts,
): Promise<boolean> {
  return explained(folder, async () => {
    await mkdir(folder, { recursive: true })
    const [old, mark] = [filesIn(folder).filter(({ path }) => path !== UNFINISHED), join(folder, UNFINISHED)]
    if (old.length > 0 && !existsSync(mark)) return false
    refuseLocked(folder)
    const copy = await find()
    await writeFile(mark, '', { flush: true })
    for (const { path } of old) await rm(join(folder, path))
    const allBytes = bytesOf(blobsOfClient(copy))
    let doneBytes = 0
    await inParallel(copy.files, async ({ path, mode, blobs }) => {
      const target = resolve(folder, path)
      if (!target.startsWith(resolve(folder) + sep))
        throw new Error(`the copy names a file outside of it, ${path}`)
      await mkdir(dirname(target), { recursive: true })
      await using file = await open(target, 'w', mode & 0o777)
      for (const blob of blobs) {
        await file.writeFile(await repository.get(blob))
        await step("restoring the client's folder", (doneBytes += blob.bytes) / allBytes)
      }
      await file.sync()
    })
    await rm(mark)
    return true
  })
}

/** Follows links, because old blocks are often on another disk. */
function filesIn(
  root: string,
  path = root,
): { path: string; mode: number; size: number; ino: number; mtimeMs: number }[] {
  if (path !== root && (SECRET.test(basename(path)) || basename(path) === 'lost+found')) return []
  const stats = statSync(path)
  if (stats.isDirectory())
    return readdirSync(path)
      .sort()
      .flatMap((name) => filesIn(root, join(path, name)))
  const { mode, size, ino, mtimeMs } = stats
  return stats.isFile() ? [{ path: relative(root, path), mode: mode & 0o777, size, ino, mtimeMs }] : []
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
