/**
 * Takes a cluster on several hosts through outages, in virtual time. `sim/checker/availability.ts` has the
 * deadlines. To see one run, use `npm run sim -- --scenario hosts --seed 1 --fault bridge --round-trip-ms 80`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { HOST_FAULTS } from '#sim/fault/host-faults.ts'
import { defaultOptions } from '#sim/scenario/options.ts'
import { sized } from '#test/support/size.ts'
import { createRunOne } from './runner/in-process.ts'

const run = createRunOne()
const ROUND_TRIPS_MS = [0, 80, 160]
const CASES = sized<readonly (readonly [fault: string, roundTripMs: number, seed?: number])[]>(
  [
    ['cut-leaders-host', 160],
    ['moved-leaders-host', 80],
    ['random', 80],
    // Here the coordinator once asked the store's lost leader a second time.
    ['deaf-store-leader-host', 160, 407],
  ],
  Object.keys(HOST_FAULTS).map((fault, i) => [fault, ROUND_TRIPS_MS[i % ROUND_TRIPS_MS.length] as number]),
)

for (const [fault, roundTripMs, seed = 1] of CASES)
  test(`the cluster outlasts ${fault} at a round trip of ${roundTripMs} ms`, async () => {
    const options = { ...defaultOptions, scenario: 'hosts', fault, roundTripMs } as const
    const { violation, responses, outage } = await run(seed, options, 'short')
    assert.equal(violation?.message, undefined)
    assert.ok(responses > 100)
    if (fault === 'cut-leaders-host') assert.ok(outage !== undefined && outage.readsWithoutLease > 0)
  })
