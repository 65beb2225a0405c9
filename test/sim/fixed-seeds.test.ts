/** Runs the simulation on the same seeds each time, in all scenarios, to detect regressions. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(33, 150)

// Use few processes, because the first seeds in each take twice as long. The full run needs two to meet the
// time limit.
for (const from of sized([1_000], [1_000, 1_150]))
  test(`the simulation passes ${SEEDS} fixed seeds from ${from}`, async () => {
    const output = await simulate('--seeds', `${SEEDS}`, '--from', `${from}`, '--scenario', 'all')
    assert.match(
      output,
      new RegExp(`^${SEEDS} seeds from ${from}, 0 failed, [1-9]\\d{3,} answers checked`, 'm'),
    )
  })
