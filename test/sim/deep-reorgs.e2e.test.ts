/**
 * Simulates reorgs up to depth 64, mixed with crashes and catch-up. For the full run, use `npm run sim --
 * --scenario deep-reorgs --seeds 500`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(4, 20)

test(`the simulation passes ${SEEDS} seeds with reorgs of up to 64 blocks`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'deep-reorgs')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed, [1-9]\\d{2,} answers checked`, 'm'))
})
