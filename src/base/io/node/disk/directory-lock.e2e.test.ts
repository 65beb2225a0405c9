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
import { Worker } from 'node:worker_threads'
import { scaled } from '#test/support/wait.ts'
import { lockDirectory } from './directory-lock.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-lock-'))
after(() => rmSync(dir, { recursive: true, force: true }))
const FEED = { code: 'feed/locked', what: 'feed' } as const
/** Creates a directory whose path exceeds the length limit of a Unix socket. */
const folderOf = (name: string): string => {
  const folder = join(dir, name.padEnd(120, '-'))
  mkdirSync(folder)
  return folder
}

/**
 * The command that runs a process in its own PID namespace, like a container. The user may lack permission
 * for it.
 */
const container = ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc']
const skip = ((): string | false => {
  try {
    execFileSync(container[0] as string, [...container.slice(1), 'true'], { stdio: 'ignore' })
    return false
  } catch {
    return 'this user may not make a pid namespace (unshare --pid)'
  }
})()

/**
 * Starts a process in its own PID namespace that tries to lock the directory, prints the result, and blocks
 * forever.
 */
async function lockIn(folder: string): Promise<{ readonly child: ChildProcess; readonly output: string }> {
  const module = new URL('./directory-lock.ts', import.meta.url).href
  const script = `
    const { lockDirectory } = await import(${JSON.stringify(module)})
    let said = 'locked'
    try { lockDirectory(${JSON.stringify(folder)}, ${JSON.stringify(FEED)}) } catch (thrown) { said = thrown.message }
    process.stdout.write(said + '\\n', () => { for (;;) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0) })`
  // Not `--input-type`: the thread that probes the holder would inherit it and fail, which counts as alive.
  const [command, ...args] = [...container, process.execPath, '-e', script]
  const child = spawn(command as string, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const [output] = (await once(child.stdout as NodeJS.ReadableStream, 'data')) as [Buffer]
  return { child, output: String(output).trim() }
}

/** The holder dies a moment after `unshare`, and only then its pipe closes. */
async function kill(child: ChildProcess): Promise<void> {
  const ended = once(child, 'close')
  child.kill('SIGKILL')
  await ended
}

test('lockDirectory respects a stalled holder in another container, and takes over from a killed one', {
  skip,
  timeout: scaled(400_000),
}, async () => {
  const folder = folderOf('held there')
  const { child, output } = await lockIn(folder)
  try {
    assert.equal(output, 'locked')
    assert.throws(() => lockDirectory(folder, FEED), {
      code: 'feed/locked',
      message: /stop that container first/,
    })
  } finally {
    await kill(child)
  }
  lockDirectory(folder, FEED)()
  assert.deepEqual(readdirSync(folder), [], 'neither lock nor socket is left')
})

test('lockDirectory in a container respects a live holder outside it', {
  skip,
  timeout: scaled(400_000),
}, async () => {
  const folder = folderOf('held here')
  const release = lockDirectory(folder, FEED)
  const { child, output } = await lockIn(folder)
  await kill(child)
  assert.match(output, /has locked the feed .* stop that container first/)
  release()
})

test("lockDirectory leaves another container's lock to the operator if the volume has no sockets", () => {
  const folder = folderOf('no sockets')
  const lock = join(folder, 'writer.lock')
  writeFileSync(lock, JSON.stringify({ pid: 7, started: '1', pids: 'pid:[1]' }))
  assert.throws(() => lockDirectory(folder, FEED), {
    message: /Make sure that its container has stopped, then remove/,
  })
  assert.ok(existsSync(lock))
  rmSync(lock)
  const release = lockDirectory(folder, FEED)
  assert.equal((JSON.parse(readFileSync(lock, 'utf8')) as { pid: number }).pid, process.pid)
  assert.throws(() => lockDirectory(folder, FEED), { message: new RegExp(`pid ${process.pid}\\).*stop it`) })
  release()
})

test('lockDirectory lets one of several racing processes take over from a dead holder', (t) => {
  const folder = folderOf('dead')
  const lock = join(folder, 'writer.lock')
  let releases: (() => void)[] = []
  const tryLock = (): void => {
    try {
      releases.push(lockDirectory(folder, FEED))
    } catch (error) {
      assert.match(String(error), /another process/)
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

const THREAD_ENDINGS: Readonly<Record<string, (worker: Worker) => unknown>> = {
  'an uncaught exception': (worker) => worker.postMessage('throw new Error("uncaught")'),
  'an unhandled rejection': (worker) => worker.postMessage('Promise.reject(new Error("unhandled"))'),
  'its termination': (worker) => worker.terminate(),
}

for (const [ending, end] of Object.entries(THREAD_ENDINGS))
  test(`a thread's lock holds until ${ending}`, { skip: process.platform !== 'linux' }, async () => {
    const folder = folderOf(ending)
    const module = new URL('./directory-lock.ts', import.meta.url).href
    const script = `
      const { parentPort } = await import('node:worker_threads')
      const { lockDirectory } = await import(${JSON.stringify(module)})
      lockDirectory(${JSON.stringify(folder)}, ${JSON.stringify(FEED)})
      parentPort.on('message', eval).postMessage('locked')`
    const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(script)}`))
    await once(worker, 'message')
    assert.throws(() => lockDirectory(folder, FEED), { code: 'feed/locked' })

    const exited = new Promise((resolve) => worker.on('error', () => {}).on('exit', resolve))
    end(worker)
    await exited
    lockDirectory(folder, FEED)()
    assert.deepEqual(readdirSync(folder), [])
  })
