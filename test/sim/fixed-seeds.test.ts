/** Runs the simulation on the same 300 seeds each time, in all scenarios, to detect regressions. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { simulate } from './simulate.ts'

// Few processes, because the first seeds of each cost twice as much. Two, so that each stays within the time limit.
for (const from of [1_000, 1_150])
  test(`150 fixed seeds from ${from} pass`, async () => {
    const output = await simulate('--seeds', '150', '--from', String(from), '--scenario', 'all')
    assert.match(output, new RegExp(`^150 seeds from ${from}, 0 failed, [1-9]\\d{3,} answers checked`, 'm'))
  })
