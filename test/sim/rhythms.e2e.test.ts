import assert from 'node:assert/strict'
import test from 'node:test'
import { RHYTHMS } from '#sim/client/rhythm.ts'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

for (const rhythm of Object.keys(RHYTHMS))
  test(`a cluster keeps its promises without rules in the rhythm ${rhythm}`, async () => {
    const seeds = sized(2, 50)
    const flags = ['--scenario', 'unknown-forks', '--rhythm', rhythm]
    const output = await simulate('--seeds', `${seeds}`, '--from', '1', ...flags)
    assert.match(output, new RegExp(`^${seeds} seeds from 1, 0 failed.* [1-9]\\d* frames without rules`, 'm'))
  })
