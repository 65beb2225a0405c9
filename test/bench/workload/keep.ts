/** A directory that is built once and then kept. It exists only when it is complete. */
import { hash } from 'node:crypto'
import { existsSync, globSync, mkdirSync, mkdtempSync, realpathSync, renameSync, rmSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { tryListen } from '#test/support/free-port.ts'

const LOCK_RETRY_MS = 200

/**
 * Builds the directory at `path` unless it exists. If another process is building it, waits for that one.
 *
 * @param build fills an empty directory. `scratch` is for its temporary files, on the same file system.
 */
export async function keep(
  path: string,
  build: (dir: string, scratch: string) => Promise<void>,
): Promise<void> {
  if (existsSync(path)) return
  const parent = dirname(path)
  const name = basename(path)
  mkdirSync(parent, { recursive: true })
  await using _lock = await lock(join(realpathSync(parent), name))
  if (existsSync(path)) return
  const remove = (dir: string): void => rmSync(dir, { recursive: true, force: true, maxRetries: 3 })
  for (const interrupted of globSync(`${name}.partial-*`, { cwd: parent })) remove(join(parent, interrupted))
  // The name is new each time, because a child of a killed build may still be writing to the old one.
  const scratch = mkdtempSync(`${path}.partial-`)
  try {
    const dir = join(scratch, 'result')
    mkdirSync(dir)
    await build(dir, scratch)
    renameSync(dir, path)
  } finally {
    remove(scratch)
  }
}

/** Takes a lock that Linux releases when its process exits: the name of an abstract socket. */
async function lock(name: string): Promise<AsyncDisposable> {
  for (; ; await sleep(LOCK_RETRY_MS)) {
    const server = await tryListen({ path: `\0drover-keep-${hash('sha256', name)}` })
    if (server !== undefined) return server.ref()
  }
}
