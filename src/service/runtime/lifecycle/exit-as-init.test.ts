import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'

/** Returns the exit code of a script that poses as process 1, whose signals to itself have no effect. */
function exitCodeAsInit(body: string): number | null {
  const script = `
    import { exitOnSignalAsInit, raiseSignal } from '${new URL('./exit.ts', import.meta.url).href}'
    process.kill = () => true
    Object.defineProperty(process, 'pid', { value: 1 })
    exitOnSignalAsInit()
    ${body}`
  return spawnSync(process.execPath, ['--input-type=module', '--eval', script]).status
}

test('process 1 exits on SIGTERM unless a service handles it', () => {
  assert.equal(exitCodeAsInit("process.emit('SIGTERM')"), 143)
  assert.equal(exitCodeAsInit("process.on('SIGTERM', () => {}); process.emit('SIGTERM')"), 0)
})

test('raiseSignal terminates process 1', () => {
  assert.equal(exitCodeAsInit("raiseSignal('SIGKILL')"), 137)
})
