/**
 * Tests `npm run conformance` without a URL, which starts a cluster on the suite's chain, with or without
 * geth.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { SUITE } from './suite-handler.ts'

function run(env: NodeJS.ProcessEnv, ...more: readonly string[]): string {
  const words = ['tools/conformance.ts', '--suite', SUITE, ...more]
  const { stdout, stderr } = spawnSync(process.execPath, words, {
    encoding: 'utf8',
    env: { ...process.env, ...env },
  })
  return stdout || stderr
}

test('a cluster that follows geth passes all suite files except those that build blocks', {
  ...needs('execution-apis', 'execution-apis-schema', 'geth'),
  timeout: scaled(400_000),
}, () => {
  assert.match(run({}), /^(skipped testing_.*\n)+\d{3} passed, 0 failed, \d skipped\n$/)
})

test('without geth, the runner skips the files that need it and lists them', {
  ...needs('execution-apis', 'execution-apis-schema'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, () => {
  assert.match(
    run({ GETH: 'nowhere', DROVER_TEST_REQUIRE: '' }),
    /^(skipped (eth_sendRawTransaction|testing_|txpool_).*\n)+\d{3} passed, 0 failed, \d+ skipped\n$/,
  )
})
