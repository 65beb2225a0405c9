/**
 * Runs `bin/drover.mjs` under a Node that is too old for the sources. It must start the Node from its
 * packages, and leave no process behind when it is killed.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import test from 'node:test'
import { scaled, waitFor } from '#test/support/wait.ts'

const BIN = join(import.meta.dirname, '..', '..', '..', 'bin', 'drover.mjs')
const WAIT_MS = 60_000

/** The first Node on the PATH that is older than 26. npm puts the Node from the packages ahead of it. */
const oldNode = (process.env['PATH'] ?? '')
  .split(delimiter)
  .map((folder) => join(folder, 'node'))
  .find((file) => existsSync(file) && Number(/^v(\d+)/.exec(versionOf(file))?.[1]) < 26)

function versionOf(node: string): string {
  return execFileSync(node, ['--version'], { encoding: 'utf8' })
}

/** Starts a feed host through the launcher, and waits until it is ready. */
async function startHost(node: string, dir: string): Promise<{ child: ChildProcess; log: () => string }> {
  const args = ['feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', `unix:${join(dir, 'socket')}`]
  const child = spawn(node, [BIN, ...args], { stdio: ['ignore', 'ignore', 'pipe'] })
  let log = ''
  child.stderr.on('data', (bytes: Buffer) => (log += bytes.toString()))
  await waitFor('the feed host', WAIT_MS, () => (existsSync(join(dir, 'socket')) ? true : undefined))
  return { child, log: () => log }
}

const skip = oldNode === undefined ? 'no Node older than 26 on the PATH' : false

test('the child process exits when the launcher is killed, and shuts down cleanly on a stop signal', {
  skip,
  timeout: scaled(3 * WAIT_MS),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-bin-'))
  const started: ChildProcess[] = []
  try {
    const killed = await startHost(oldNode as string, dir)
    started.push(killed.child)
    killed.child.kill('SIGKILL')
    // The child holds the log pipe. Once that closes, the log is complete and the directory is unlocked.
    await once(killed.child, 'close', { signal: AbortSignal.timeout(scaled(WAIT_MS)) })
    assert.ok(!existsSync(join(dir, 'socket')))
    assert.match(killed.log(), /supervisor exited/)

    const signalled = await startHost(oldNode as string, dir)
    started.push(signalled.child)
    signalled.child.kill('SIGTERM')
    const [code, signal] = (await once(signalled.child, 'close')) as [number | null, string | null]
    assert.deepEqual([code, signal], [0, null])
    assert.match(signalled.log(), /"stopping".*SIGTERM/)
  } finally {
    for (const child of started) child.stderr?.destroy() // a leftover process would keep the test running
    rmSync(dir, { recursive: true, force: true })
  }
})

test('the compile cache uses a private directory, and is disabled if others can write to it', {
  skip: process.platform === 'win32' && 'needs POSIX file modes',
}, (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-bin-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const run = (): string[] => {
    execFileSync(process.execPath, [BIN, '--version'], { env: { TMPDIR: dir } })
    return readdirSync(dir, { recursive: true, encoding: 'utf8' })
  }
  const own = `drover-code-cache-${process.geteuid?.()}`
  const files = run()
  assert.ok(files.length > 1 && files.every((file) => file.startsWith(own)), String(files))

  for (const name of readdirSync(join(dir, own))) rmSync(join(dir, own, name), { recursive: true })
  chmodSync(join(dir, own), 0o777)
  assert.deepEqual(run(), [own])
})

for (const [installation, files, remedy] of [
  ['the released package', ['dist/main.js', 'node_modules/.bin/node'], /install Node 26 \(\S+\)\n$/],
  ['a checkout before npm install', ['src/cli/main.ts'], /install Node 26 .*, or run npm install first\n$/],
  [
    'a checkout without a Node package',
    ['src/cli/main.ts', 'node_modules/other'],
    /install Node 26 \(\S+\)\n$/,
  ],
  [
    'a checkout whose Node cannot run',
    ['src/cli/main.ts', 'node_modules/.bin/node'],
    /install Node 26 \(\S+\)\n$/,
  ],
] as const)
  test(`on an old Node, ${installation} asks for Node 26 in one line`, { skip }, (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-bin-'))
    t.after(() => rmSync(dir, { recursive: true }))
    cpSync(BIN, join(dir, 'bin', 'drover.mjs'))
    for (const file of files) {
      mkdirSync(dirname(join(dir, file)), { recursive: true })
      writeFileSync(join(dir, file), '')
    }
    const { status, stderr } = spawnSync(oldNode as string, [join(dir, 'bin', 'drover.mjs')], {
      encoding: 'utf8',
    })
    assert.match(stderr, /^drover: Node 26\.6 or newer is required[^\n]*\n$/)
    assert.match(stderr, remedy)
    assert.equal(status, 1)
  })

test('a package that was installed without its build says how to install it', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-bin-'))
  t.after(() => rmSync(dir, { recursive: true }))
  cpSync(BIN, join(dir, 'bin', 'drover.mjs'))

  const { status, stderr } = spawnSync(process.execPath, [join(dir, 'bin', 'drover.mjs')], {
    encoding: 'utf8',
  })

  assert.match(stderr, /^drover: this installation was not built: .*--ignore-scripts.*\n$/)
  assert.equal(status, 1)
})
