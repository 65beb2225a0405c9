import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createRate } from './rate.ts'

test('Rate counts an event in the following second and for one minute', async () => {
  const clock = createVirtualClock()
  const rate = createRate(clock)
  rate.count()
  const seen: string[] = []
  for (const waitMs of [0, 1_000, 59_000, 1_000]) {
    await clock.advance(waitMs)
    seen.push(`${rate.perSecond()} ${rate.inLastMinute()}`)
  }
  assert.deepEqual(seen, ['0 1', '1 1', '0 1', '0 0'])
})
