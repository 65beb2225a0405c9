/** Runs the chaos scenario `refresh` at its small size, because no other test runs that command. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { scenario } from '#test/chaos/refresh.chaos.ts'
import { needs } from '#test/support/prerequisites.ts'

test('drover refresh moves the gateways to a new generation while callers read', needs('geth'), async (t) => {
  const { violations } = await scenario.run({ quick: true, flags: {}, log: (line) => t.diagnostic(line) })
  assert.deepEqual(violations, [])
})
