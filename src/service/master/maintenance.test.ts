import assert from 'node:assert/strict'
import test from 'node:test'
import { shellExitCode } from './maintenance.ts'

test('shellExitCode passes an exit code through', () => {
  assert.equal(shellExitCode(0, null), 0)
  assert.equal(shellExitCode(3, null), 3)
})

test('shellExitCode returns 128 plus the number of the signal', () => {
  assert.equal(shellExitCode(null, 'SIGINT'), 130)
  assert.equal(shellExitCode(null, 'SIGKILL'), 137)
  assert.equal(shellExitCode(null, 'SIGTERM'), 143)
})
