/**
 * Validates the conformance runner against geth, from which the suite was recorded. On the same chain, all of
 * geth's responses must pass.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { startGethOnSuite } from './geth-on-suite.ts'
import { SUITE } from './suite-handler.ts'

test('geth passes every file of the suite', {
  ...needs('execution-apis', 'execution-apis-schema', 'geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async () => {
  const { node, stop } = await startGethOnSuite()
  const run = (...more: string[]) => {
    const words = ['tools/conformance.ts', '--suite', SUITE, '--url', node.http, ...more]
    const { stdout, status } = spawnSync(process.execPath, words, { encoding: 'utf8' })
    return { stdout, status }
  }
  try {
    const whole = run()
    assert.match(whole.stdout, /^\d{3} passed, 0 failed, 0 skipped\n$/)
    assert.equal(whole.status, 0)

    // With its head one block lower, the same node must fail.
    await node.rpc('debug_setHead', '0x35')
    assert.deepEqual(run('--only', 'eth_blockNumber'), {
      stdout:
        'failed eth_blockNumber/simple-test.io: result: expected "0x36", got "0x35"\n0 passed, 1 failed, 0 skipped\n',
      status: 1,
    })
  } finally {
    await stop()
  }
})
