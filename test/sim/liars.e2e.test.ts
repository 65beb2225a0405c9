/** One master of three lies and is fenced: `npm run sim -- --scenario liars --seeds 300` is the full size. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 8)

test(`on ${SEEDS} seeds a lie is never applied where masters must agree, and is gone after its fence elsewhere`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'liars')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
