/**
 * Compares `drover status` with the truth under faults, in virtual time. To see one run, use
 * `npm run sim -- --scenario status --seed 1 --fault kill-all-replicas`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { STATUS_FAULTS } from '#sim/fault/status-faults.ts'
import { defaultOptions } from '#sim/scenario/options.ts'
import { sized } from '#test/support/size.ts'
import { createRunOne } from './runner/in-process.ts'

const run = createRunOne()

for (const fault of sized(['rewind-all-clients'], Object.keys(STATUS_FAULTS)))
  test(`the status is true during and after ${fault}`, async () => {
    const { violation, responses } = await run(1, { ...defaultOptions, scenario: 'status', fault }, 'short')
    assert.equal(violation?.message, undefined)
    assert.ok(responses > 100)
  })
