import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#ports/testing/virtual-clock.ts'
import { createThrottle } from './throttle.ts'

test("a request takes its share of the time, and the copier's own work counts as a pause", async () => {
  const clock = createVirtualClock()
  const throttle = createThrottle(10, clock, new AbortController().signal)
  const startedMs: number[] = []
  const copy = async (): Promise<void> => {
    for (const ms of [10, 50, 1, 1]) {
      await throttle(() => (startedMs.push(clock.nowMs()), clock.sleep(ms)))
      await clock.sleep(30)
    }
  }
  await Promise.all([copy(), clock.advance(1_000)])
  assert.deepEqual(startedMs, [0, 100, 600, 631])
})
