import assert from 'node:assert/strict'
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs, {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after } from 'node:test'
import { scaled } from '#test/support/wait.ts'
import { lockFolder } from './folder-lock.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-lock-'))
after(() => rmSync(dir, { recursive: true, force: true }))
const FEED = { code: 'feed/held', what: 'feed' } as const
/** Longer than the path of a socket may be. */
const folderOf = (name: string): string => {
  const folder = join(dir, name.padEnd(120, '-'))
  mkdirSync(folder)
  return folder
}

/** As a container has them: pids of its own. Undefined where this user may not make them. */
const container = ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc']
const skip = ((): string | false => {
  try {
    execFileSync(container[0] as string, [...container.slice(1), 'true'], { stdio: 'ignore' })
    return false
  } catch {
    return 'this user may not make a pid namespace (unshare --pid)'
  }
})()

/** A process in a container of its own that tries to lock the folder, says how that went, and stands still. */
async function lockIn(folder: string): Promise<{ readonly child: ChildProcess; readonly said: string }> {
  const module = new URL('./folder-lock.ts', import.meta.url).href
  const script = `
    const { lockFolder } = await import(${JSON.stringify(module)})
    let said = 'locked'
    try { lockFolder(${JSON.stringify(folder)}, ${JSON.stringify(FEED)}) } catch (thrown) { said = thrown.message }
    process.stdout.write(said + '\\n', () => { for (;;) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0) })`
  // Not `--input-type`: the thread that probes the holder would inherit it and fail, which counts as alive.
  const [command, ...args] = [...container, process.execPath, '-e', script]
  const child = spawn(command as string, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const [said] = (await once(child.stdout as NodeJS.ReadableStream, 'data')) as [Buffer]
  return { child, said: String(said).trim() }
}

/** The holder dies a moment after `unshare`, and only then its pipe closes. */
async function kill(child: ChildProcess): Promise<void> {
  const ended = once(child, 'close')
  child.kill('SIGKILL')
  await ended
}

test('a living holder in another container keeps its folder, though it stands still; a killed one does not', {
  skip,
  timeout: scaled(400_000),
}, async () => {
  const folder = folderOf('held there')
  const { child, said } = await lockIn(folder)
  try {
    assert.equal(said, 'locked')
    assert.throws(() => lockFolder(folder, FEED), { code: 'feed/held', message: /stop that container first/ })
  } finally {
    await kill(child)
  }
  lockFolder(folder, FEED)()
  assert.deepEqual(readdirSync(folder), [], 'neither lock nor socket is left')
})

test('a process in a container does not take the folder of a living holder outside', {
  skip,
  timeout: scaled(400_000),
}, async () => {
  const folder = folderOf('held here')
  const release = lockFolder(folder, FEED)
  const { child, said } = await lockIn(folder)
  await kill(child)
  assert.match(said, /writes the feed .* stop that container first/)
  release()
})

test('where the volume takes no sockets, a lock of another container is left to the operator', () => {
  const folder = folderOf('no sockets')
  const lock = join(folder, 'writer.lock')
  writeFileSync(lock, JSON.stringify({ pid: 7, started: '1', pids: 'pid:[1]' }))
  assert.throws(() => lockFolder(folder, FEED), {
    message: /Make sure that its container is gone, then remove/,
  })
  assert.ok(existsSync(lock))
  rmSync(lock)
  const release = lockFolder(folder, FEED)
  assert.equal((JSON.parse(readFileSync(lock, 'utf8')) as { pid: number }).pid, process.pid)
  assert.throws(() => lockFolder(folder, FEED), { message: new RegExp(`pid ${process.pid}\\).*stop it`) })
  release()
})

test('of processes that find a dead holder, one gets the folder, wherever the others come in between', (t) => {
  const folder = folderOf('dead')
  const lock = join(folder, 'writer.lock')
  let releases: (() => void)[] = []
  const tryLock = (): void => {
    try {
      releases.push(lockFolder(folder, FEED))
    } catch (thrown) {
      assert.match(String(thrown), /another process/)
    }
  }
  /** After these steps of the first process, another one runs. */
  let others: readonly number[] = []
  let step = 0
  let isFirst = false
  const between = (): void => {
    if (!isFirst || !others.includes(step++)) return
    isFirst = false
    tryLock()
    isFirst = true
  }
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
  for (const name of ['linkSync', 'readFileSync', 'renameSync', 'rmSync'] as const) {
    const real = fs[name] as (...args: unknown[]) => unknown
    t.mock.method(fs, name, (...args: unknown[]) => {
      try {
        return real(...args)
      } finally {
        between()
      }
    })
  }
  syncBuiltinESMExports()
  const STEPS = 12
  for (let a = 0; a < STEPS; a++)
    for (let b = a; b < STEPS; b++) {
      writeFileSync(lock, JSON.stringify({ pid: 2 ** 22 + 1, started: '1' }))
      others = [a, b]
      step = 0
      isFirst = true
      tryLock()
      isFirst = false
      assert.equal(releases.length, 1, `others ran after steps ${a} and ${b}`)
      for (const release of releases) release()
      releases = []
      assert.deepEqual(readdirSync(folder), [])
    }
})
