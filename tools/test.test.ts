import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'

/** Runs the runner in a temporary project whose files, all in src/base/lib, share a process. */
function runTests(files: Readonly<Record<string, string>>, env: NodeJS.ProcessEnv = {}) {
  using project = mkdtempDisposableSync(join(tmpdir(), 'drover-runner-'))
  const dir = join(project.path, 'src', 'base', 'lib')
  mkdirSync(dir, { recursive: true })
  for (const [name, body] of Object.entries(files))
    writeFileSync(join(dir, `${name}.test.ts`), `import test from 'node:test'\n${body}`)
  const { status, stdout } = spawnSync(process.execPath, [join(import.meta.dirname, 'test.ts')], {
    cwd: project.path,
    env: { ...process.env, ...env },
    encoding: 'utf8',
  })
  const cpuSeconds = [...stdout.matchAll(/CPU ([\d.]+) s/g)].map(([, seconds]) => Number(seconds))
  return { status, cpuSeconds, stdout: stdout.replace(/, [\d.]+ s, CPU [\d.]+ s\)|\n +at .*/g, '') }
}

test('the runner prints a line per file, a cause at once, and a summary, and survives a crash', () => {
  const { status, stdout } = runTests({
    a: "test('sums', (t) => t.test('carry', () => { throw new Error('log', { cause: new Error('5 is not 7') }) }))",
    b: "test('adds', () => {}); test('mounts', { skip: 'needs root' }, () => {})",
    c: "throw new Error('bad import')",
    d: "test('exits', () => process.exit(0))",
    e: "test('runs after the crash', () => {})",
  })
  const carry = 'FAILED src/base/lib/a.test.ts: carry\n    Error: log\n    caused by Error: 5 is not 7'
  const load = 'FAILED src/base/lib/c.test.ts: the file loads\n    Error: bad import'
  const crash = 'FAILED src/base/lib/d.test.ts: the test process\n    exited with code 0 before the last test'
  assert.equal(
    stdout,
    `${carry}
FAIL [1/5] src/base/lib/a.test.ts (1 failed
ok   [2/5] src/base/lib/b.test.ts (1 passed, 1 skipped
${load}
FAIL [3/5] src/base/lib/c.test.ts (1 failed
${crash}
FAIL [4/5] src/base/lib/d.test.ts (1 failed
ok   [5/5] src/base/lib/e.test.ts (1 passed

Skipped (needs root):
  src/base/lib/b.test.ts: mounts

Failures:
${carry}
${load}
${crash}

2 passed, 3 failed, 1 skipped
`,
  )
  assert.equal(status, 1)
})

test('the runner fails on an error that is thrown after its test has passed', () => {
  const { status, stdout } = runTests({
    a: "test('leaks', () => { setTimeout(() => { throw new Error('too late') }, 50) })",
  })
  assert.match(stdout, /Failures:\n.*the test process\n.*code 1 after the last test\n.*too late/)
  assert.equal(status, 1)
})

test('the runner fails the file that leaves a rejection unhandled in a shared process', () => {
  const { status, stdout } = runTests({
    a: "test('floats', () => { Promise.reject(new Error('unheard')); return new Promise(setImmediate) })",
    b: "test('passes', () => {})",
  })
  assert.match(stdout, /Failures:\nFAILED src\/base\/lib\/a.test.ts.*unheard.*\n1 passed, 1 failed/s)
  assert.equal(status, 1)
})

test('the runner charges a file for the CPU time of its child processes', {
  skip: process.platform !== 'linux',
}, () => {
  const spin = 'while (process.cpuUsage().user + process.cpuUsage().system < 5e5);'
  const { cpuSeconds } = runTests({
    a: '',
    b: `import { spawnSync } from 'node:child_process'\nspawnSync(process.execPath, ['-e', '${spin}'])`,
    c: '',
  })
  assert.deepEqual(
    cpuSeconds.slice(1).map((seconds) => seconds >= 0.5),
    [true, false],
  )
})

test('DROVER_TEST_TIMEOUT_SCALE scales the default test timeout', () => {
  const { stdout } = runTests(
    { a: "test('flags', { skip: process.execArgv.join(' ') }, () => {})" },
    { DROVER_TEST_TIMEOUT_SCALE: '2.5' },
  )
  assert.match(stdout, /--test-timeout=1000000 /)
})
