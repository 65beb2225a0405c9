/**
 * Simulates a master that publishes forged frames. For the full run, use `npm run
 * sim -- --scenario dishonest-master --seeds 300`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 8)

test(`every member reports that masters differ, the head moves on, and gateways serve no forged state (${SEEDS} seeds)`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'dishonest-master')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})
