/** Runs the simulation on the same 150 seeds each time, in all scenarios, to detect regressions. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { simulate } from './simulate.ts'

// In one process, because the first fifty seeds cost twice as much as later ones.
test('150 fixed seeds pass', async () => {
  const output = await simulate('--seeds', '150', '--from', '1000', '--scenario', 'all')
  assert.match(output, /^150 seeds from 1000, 0 failed, [1-9]\d{3,} answers checked/m)
})
