/**
 * Maintenance of clients under faults (P6); `npm run sim -- --scenario maintenance --seeds 150` is the full
 * run, with about 900 maintenances.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 10)

test(`on ${SEEDS} seeds, maintenances never stall two clients at once, and all of them end`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'maintenance')
  assert.match(
    output,
    new RegExp(`^${SEEDS} seeds from 1, 0 failed, \\d+ answers checked, [1-9]\\d+ maintenances`, 'm'),
  )
})
