/**
 * Simulates node maintenance under faults (P6). For the full run of about 900 maintenance
 * windows, use `npm run sim -- --scenario maintenance --seeds 150`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 10)

test(`maintenance never stalls two nodes at once, and always ends (${SEEDS} seeds)`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'maintenance')
  assert.match(
    output,
    new RegExp(`^${SEEDS} seeds from 1, 0 failed, \\d+ answers checked, [1-9]\\d+ maintenances`, 'm'),
  )
})
