/** Simulates the seeds that once found a bug. */
import assert from 'node:assert/strict'
import test from 'node:test'
import notable from '#sim/notable-seeds.json' with { type: 'json' }
import { scaled } from '#test/support/wait.ts'
import { simulate } from './simulate.ts'

const SEED_MS_MAX = 20_000

test('the simulation passes all seeds that once found a bug', {
  timeout: scaled(SEED_MS_MAX * notable.length),
}, async () => {
  assert.match(await simulate('--notable'), new RegExp(`^${notable.length} notable seeds, 0 failed`, 'm'))
})
