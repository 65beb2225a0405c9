import assert from 'node:assert/strict'
import test from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'

test('maintain rejects a command that it would not run', async () => {
  for (const flag of ['--status', '--release=one']) {
    const { output } = await DroverProcess.run('maintain', '--master=127.0.0.1:1', flag, '--', 'true')
    assert.match(output, /run no command.*options\/invalid/)
  }
})
