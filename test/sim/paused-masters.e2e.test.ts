/**
 * Simulates masters that are suspended for several seconds (P5: every frame is published once). For the full
 * run, use `npm run sim -- --scenario paused-masters --seeds 2000`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(4, 20)

test(`a suspended master catches up on the feed before it publishes (${SEEDS} seeds)`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'paused-masters')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
