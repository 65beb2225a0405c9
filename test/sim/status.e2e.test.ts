/**
 * Compares `drover status` with the truth under faults, in virtual time. To see one run, use
 * `npm run sim -- --scenario status --seed 1 --fault kill-all-replicas`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { defaultOptions } from '#sim/scenario/options.ts'
import { sized } from '#test/support/size.ts'
import { createRunOne } from './runner/in-process.ts'

const run = createRunOne()

/** A run takes half a minute. Without a name, the seed draws one fault or two. */
const FAULTS = [
  'rewind-one-client',
  'slow-gateway-reports',
  'only-gateways-restart',
  'kill-all-feed',
  undefined,
]

for (const fault of FAULTS.slice(0, sized(1, Infinity)))
  test(`the status is true during and after ${fault ?? 'drawn faults'}`, async () => {
    const { violation, responses } = await run(1, { ...defaultOptions, scenario: 'status', fault }, 'short')
    assert.equal(violation?.message, undefined)
    assert.ok(responses > 100)
  })
