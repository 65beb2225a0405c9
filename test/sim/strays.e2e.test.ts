/** One replica of three is wrong, one stands still for seconds: `npm run sim -- --scenario strays --seeds 500` is the full size. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 12)

test(`on ${SEEDS} seeds no user is given an answer of a wrong replica, or waits for one that stands still`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'strays')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
