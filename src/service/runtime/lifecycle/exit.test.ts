import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import test from 'node:test'

const MODULE_PATH = join(import.meta.dirname, 'exit.ts')

const nodeArgs = (code: string): string[] => [
  '--input-type=module',
  '-e',
  `import { exitOnBrokenPipe, exitWhenIdle, raiseSignal } from ${JSON.stringify(MODULE_PATH)}; ${code}`,
]
const run = (code: string) => {
  const { status, signal, stdout } = spawnSync(process.execPath, nodeArgs(code), {
    encoding: 'utf8',
    timeout: 120_000,
    killSignal: 'SIGKILL',
  })
  return { status, signal, stdout }
}

test('exitWhenIdle exits with the exit code and complete output, even if a timer is pending', () => {
  const { status, stdout } = run(
    `process.stdout.write('x'.repeat(300_000)); process.exitCode = 75; exitWhenIdle()`,
  )
  assert.deepEqual([status, stdout.length], [75, 300_000])
  assert.equal(run('process.exitCode = 2; setInterval(() => {}, 1_000); exitWhenIdle()').status, 2)
})

test('exitWhenIdle lets a slow reader receive the whole output', () => {
  const args = nodeArgs(
    `process.stdout.write('x'.repeat(300_000)); setInterval(() => {}, 1_000); exitWhenIdle()`,
  )
  // The first byte shows that the process has started.
  const reader = '"$0" "$@" | { dd bs=1 count=1 2>/dev/null; sleep 1; cat; }'
  const { stdout } = spawnSync('sh', ['-c', reader, process.execPath, ...args], { timeout: 120_000 })
  assert.equal(stdout.length, 300_000)
})

test('exitWhenIdle exits if the reader has closed the pipe', () => {
  const code = `process.stdout.on('error', () => {}).write('x'.repeat(300_000)); setInterval(() => {}, 1_000); exitWhenIdle()`
  const args = ['-c', '"$0" "$@" | head -c 1', process.execPath, ...nodeArgs(code)]
  assert.equal(spawnSync('sh', args, { timeout: 120_000 }).status, 0)
})

test('exitOnBrokenPipe quietly terminates a command that writes forever', () => {
  const code = `exitOnBrokenPipe(); setInterval(() => process.stdout.write('line\\n'), 1)`
  const args = ['-c', '{ "$0" "$@"; echo $? >&2; } | head -n 1', process.execPath, ...nodeArgs(code)]
  const { stdout, stderr } = spawnSync('sh', args, { encoding: 'utf8', timeout: 120_000 })
  assert.deepEqual([stdout, stderr], ['line\n', '141\n'])
})

test('exitWhenIdle does not wait for an open IPC channel to a supervisor', async () => {
  const code = `process.on('disconnect', () => {}); process.on('beforeExit', () => console.log('by itself')); exitWhenIdle()`
  const child = spawn(process.execPath, nodeArgs(code), { stdio: ['ignore', 'pipe', 'inherit', 'ipc'] })
  let printed = ''
  child.stdout?.on('data', (bytes: Buffer) => (printed += bytes.toString()))
  assert.deepEqual(await once(child, 'close'), [0, null])
  assert.equal(printed, 'by itself\n')
})

test('raiseSignal terminates a process that has handlers for the signal', () => {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGKILL']) {
    const { signal: of } = run(
      `process.on('SIGINT', () => {}); process.on('SIGTERM', () => {}); setInterval(() => {}, 1_000); raiseSignal('${signal}')`,
    )
    assert.equal(of, signal)
  }
})
