import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createThrottle, pauseAfter } from './throttle.ts'

test('createThrottle limits requests and response processing to the duty cycle', async () => {
  const clock = createVirtualClock()
  const pause = createThrottle(10, clock, new AbortController().signal)
  const startedMs: number[] = []
  const copy = async (): Promise<void> => {
    for (const ms of [10, 50, 1, 1]) {
      await pause()
      startedMs.push(clock.nowMs())
      await clock.sleep(ms + 30)
    }
  }
  await Promise.all([copy(), clock.advance(2_000)])
  assert.deepEqual(startedMs, [0, 400, 1_200, 1_510])
})

test('pauseAfter caps the pause after the process was suspended for an hour', () => {
  assert.equal(pauseAfter(3_600_000, 10), 270_000)
})
