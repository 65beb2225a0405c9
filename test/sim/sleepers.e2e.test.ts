/**
 * Masters that are suspended for seconds (P5: every frame is published once); `npm run sim -- --scenario
 * sleepers --seeds 2000` is the full size.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(4, 20)

test(`on ${SEEDS} seeds, masters that were suspended read the feed before they publish`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'sleepers')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
