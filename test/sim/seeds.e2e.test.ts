/** Checks that runs of the simulation are deterministic. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { simulate } from './simulate.ts'

test('the same seed produces the same trace, byte for byte', async () => {
  const [first, second] = await Promise.all(['77', '77'].map((seed) => simulate('--seed', seed)))
  assert.equal(first, second)
  assert.ok((first as string).split('\n').length > 50, 'the trace describes the run')
  assert.notEqual(await simulate('--seed', '78'), first)
})
