/**
 * Simulates a cluster across three zones with default settings, in virtual time. To see one run, use
 * `npm run sim -- --scenario zones --seed 1 --round-trip-ms 160`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { defaultOptions, type ScenarioOptions } from '#sim/scenario/options.ts'
import { describeReads, type ReadSummary, REPLICA_CAPACITY } from '#sim/scenario/zones.ts'
import { sized } from '#test/support/size.ts'
import { createRunOne } from './runner/in-process.ts'

const SEEDS = sized(1, 5)
const run = createRunOne()

/** Requires that every promise holds and no read fails, and that the reads are `isGood`. */
async function check(
  given: Partial<ScenarioOptions>,
  isGood: (reads: ReadSummary) => boolean = () => true,
): Promise<void> {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { violation, reads } = await run(seed, { ...defaultOptions, ...given, scenario: 'zones' }, 'short')
    assert.equal(violation?.message, undefined, `seed ${seed}`)
    assert.ok(reads !== undefined && reads.count > 500)
    assert.deepEqual(reads.failures, [], `seed ${seed}`)
    assert.ok(isGood(reads), `seed ${seed}: ${describeReads(reads)}`)
  }
}

test('at a round trip of 80 ms, 90 % of reads complete without crossing a zone', () =>
  check({ roundTripMs: 80 }, ({ fastShare, crossZoneShare }) => fastShare >= 0.9 && crossZoneShare < 0.02))

test('at a round trip of 160 ms, no read fails and most are local', () =>
  check({ roundTripMs: 160 }, ({ fastShare }) => fastShare >= 0.9))

for (const roundTripMs of sized([80], [2, 80]))
  test(`at 5 % packet loss and a round trip of ${roundTripMs} ms, no read fails`, () =>
    check({ roundTripMs, lossPercent: 5 }))

test('reads beyond the capacity of the near replica spill over, and none fails', () =>
  check(
    { roundTripMs: 80, readsPerSecond: 1.5 * REPLICA_CAPACITY },
    ({ crossZoneShare, latencyMs }) => crossZoneShare > 0.2 && crossZoneShare < 0.6 && latencyMs.p99 < 400,
  ))
