/**
 * The other simulations of CI, besides the fixed seeds: new seeds for each day, and seeds that once found a
 * bug. It also checks that a seed reproduces its run exactly.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import notable from '#sim/notable-seeds.json' with { type: 'json' }
import { simulate } from './simulate.ts'

const DAY_MS = 86_400_000
const SEEDS = sized(11, 100)

test(`${SEEDS} new seeds of the day pass`, async () => {
  const from = 1_000_000 + 100 * Math.floor(Date.now() / DAY_MS)
  const output = await simulate('--seeds', `${SEEDS}`, '--from', String(from), '--scenario', 'all')
  assert.match(output, new RegExp(`^${SEEDS} seeds from ${from}, 0 failed`, 'm'))
})

test('a seed always gives the same trace, byte for byte', async () => {
  const [first, second] = await Promise.all(['77', '77'].map((seed) => simulate('--seed', seed)))
  assert.equal(first, second)
  assert.ok((first as string).split('\n').length > 50, 'the trace describes the run')
  assert.notEqual(await simulate('--seed', '78'), first)
})

test('a deliberate bug is caught, and the command that replays it is printed', async () => {
  const output = await simulate('--mutants', '--only', 'an undone slot keeps its value')
  assert.match(output, /^caught {4}an undone slot keeps its value: \w+ on seed \d+ of reorgs/m)
})

test('the seeds that once found a bug pass', async () => {
  assert.match(await simulate('--notable'), new RegExp(`^${notable.length} notable seeds, 0 failed`, 'm'))
})
