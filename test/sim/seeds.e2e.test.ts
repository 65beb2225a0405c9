/**
 * Simulation runs in CI besides the fixed seeds: new seeds for each day, and seeds that once found a bug.
 * Also checks that runs are deterministic and that the checkers catch a mutant.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import notable from '#sim/notable-seeds.json' with { type: 'json' }
import { simulate } from './simulate.ts'

const DAY_MS = 86_400_000
const SEEDS = sized(11, 100)

test(`the simulation passes ${SEEDS} seeds derived from today's date`, async () => {
  const from = 1_000_000 + 100 * Math.floor(Date.now() / DAY_MS)
  const output = await simulate('--seeds', `${SEEDS}`, '--from', String(from), '--scenario', 'all')
  assert.match(output, new RegExp(`^${SEEDS} seeds from ${from}, 0 failed`, 'm'))
})

test('the same seed produces the same trace, byte for byte', async () => {
  const [first, second] = await Promise.all(['77', '77'].map((seed) => simulate('--seed', seed)))
  assert.equal(first, second)
  assert.ok((first as string).split('\n').length > 50, 'the trace describes the run')
  assert.notEqual(await simulate('--seed', '78'), first)
})

test('the simulation catches a mutant and reports the seed that found it', async () => {
  const output = await simulate('--mutants', '--only', 'an undone slot keeps its value')
  assert.match(output, /^caught {4}an undone slot keeps its value: \w+ on seed \d+ of reorgs/m)
})

test('the simulation passes all seeds that once found a bug', async () => {
  assert.match(await simulate('--notable'), new RegExp(`^${notable.length} notable seeds, 0 failed`, 'm'))
})
