import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createVirtualClock } from './testing/virtual-clock.ts'
import { onTick, waitForTick } from './ticks.ts'

test('periodic tasks share the timers of the shortest interval, whenever they have started', async (t) => {
  const clock = createVirtualClock()
  let runs = 0
  const repeat = (ms: number): unknown => onTick(clock, ms, () => (runs++, repeat(ms)))
  for (const ms of [100, 100, 200, 500, 500, 1_000]) {
    repeat(ms)
    await clock.advance(1_037)
  }
  const after = t.mock.method(clock, 'after')
  runs = 0
  await clock.advance(10_000)
  assert.deepEqual([runs, after.mock.callCount()], [300, 100])
})

test('onTick waits for between half of the interval and all of it, however the wall clock jumps', async () => {
  const step = fc.tuple(
    fc.constantFrom(100, 250, 1_000),
    fc.integer({ min: -2_000, max: 2_000 }),
    fc.nat(300),
    fc.boolean(),
  )
  await fc.assert(
    fc.property(fc.array(step), async (steps) => {
      const virtual = createVirtualClock()
      let offsetMs = 0
      let runs = 0
      const clock = { ...virtual, wallMs: () => virtual.wallMs() + offsetMs }
      for (const [intervalMs, jumpMs, pauseMs, isKept] of steps) {
        offsetMs = jumpMs
        const sinceMs = clock.nowMs()
        const timer = onTick(clock, intervalMs, () => {
          const waitedMs = clock.nowMs() - sinceMs
          assert.ok(isKept && waitedMs > intervalMs / 2 - 2 && waitedMs < intervalMs + 4)
          runs++
        })
        if (!isKept) timer.cancel()
        await clock.advance(pauseMs)
      }
      await clock.advance(2_000)
      assert.equal(runs, steps.filter(([, , , isKept]) => isKept).length)
    }),
  )
})

test('waitForTick rejects on an abort, which leaves the other tasks of its tick', async () => {
  const clock = createVirtualClock()
  const stop = new AbortController()
  const kept = waitForTick(clock, 100, new AbortController().signal)
  const stopped = waitForTick(clock, 100, stop.signal)
  stop.abort()
  await assert.rejects(stopped)
  await assert.rejects(waitForTick(clock, 100, stop.signal))
  await Promise.all([kept, clock.advance(100)])
})
