import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RestartPolicy } from './restart-policy.ts'

/** Returns the pause after each run. A duration of undefined is a start that failed, after a long time. */
function pausesAfter(runsMs: readonly (number | undefined)[]): number[] {
  const policy = new RestartPolicy({ minMs: 10, maxMs: 50, stableMs: 1_000 })
  let nowMs = 0
  return runsMs.map((runMs) => {
    if (runMs !== undefined) policy.started(nowMs)
    nowMs += runMs ?? 5_000
    return policy.failed(nowMs).pauseMs
  })
}

test('RestartPolicy doubles the pause up to its maximum, until a run is stable', () => {
  assert.deepEqual(pausesAfter([0, 999, 999, 0, 0, 1_000, 0]), [10, 20, 40, 50, 50, 10, 20])
})

test('RestartPolicy does not take a slow failure to start for a stable run', () => {
  assert.deepEqual(pausesAfter([1_000, undefined, undefined]), [10, 20, 40])
})
