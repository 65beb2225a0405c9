/** Simulates the seeds that once found a bug, and checks that runs are deterministic. */
import assert from 'node:assert/strict'
import test from 'node:test'
import notable from '#sim/notable-seeds.json' with { type: 'json' }
import { simulate } from './simulate.ts'

test('the same seed produces the same trace, byte for byte', async () => {
  const [first, second] = await Promise.all(['77', '77'].map((seed) => simulate('--seed', seed)))
  assert.equal(first, second)
  assert.ok((first as string).split('\n').length > 50, 'the trace describes the run')
  assert.notEqual(await simulate('--seed', '78'), first)
})

test('the simulation passes all seeds that once found a bug', async () => {
  assert.match(await simulate('--notable'), new RegExp(`^${notable.length} notable seeds, 0 failed`, 'm'))
})
