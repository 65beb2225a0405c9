/**
 * Simulates one of three masters publishing forged frames until it is fenced. For the full run, use `npm run
 * sim -- --scenario dishonest-master --seeds 300`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 8)

test(`forged state is never applied with a master quorum, and is removed by the fence without one (${SEEDS} seeds)`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'dishonest-master')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
