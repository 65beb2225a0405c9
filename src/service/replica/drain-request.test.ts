import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, rmdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silent } from '#base/io/logger.ts'
import { listenForDrain } from './drain-request.ts'

test('listenForDrain survives a command file that it cannot write or read', async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-drain-'))
  const file = join(scratch.path, 'replica.command')
  let drains = 0
  const drain = async (): Promise<void> => {
    drains++
    rmSync(file)
    mkdirSync(file) // not even root can replace or read it
    throw new Error('a thread has failed')
  }
  const signal = () => setImmediate(process.emit('SIGUSR2', 'SIGUSR2'))
  listenForDrain(scratch.path, drain, silent)
  for (const expected of [1, 2]) {
    writeFileSync(file, 'drain')
    await signal()
    await signal()
    assert.equal(drains, expected)
    rmdirSync(file)
  }
})
