import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { accessLimits } from './limits.ts'
import { DELAYED_MAX, Tarpit } from './tarpit.ts'

test('Tarpit still delays a flood after more responses than may be delayed at once', async () => {
  let delayed = 0
  const tarpit = new Tarpit({ ...createVirtualClock(), sleep: async () => void delayed++ })
  const flood = DELAYED_MAX + 1
  for (let i = 0; i < accessLimits.unmeteredRequestsMax.value + flood; i++) await tarpit.pass('10.0.0.1', i)
  assert.equal(delayed, flood)
})

test('Tarpit treats an address as flooding for ten seconds after the flood', async () => {
  const clock = createVirtualClock()
  const tarpit = new Tarpit(clock)
  for (let i = 0; i <= accessLimits.unmeteredRequestsMax.value; i++) tarpit.isFlooding('10.0.0.1')
  await clock.advance(9_000)
  assert.deepEqual([tarpit.isFlooding('10.0.0.1'), tarpit.isFlooding('10.0.0.2')], [true, false])
  await clock.advance(1_000)
  assert.equal(tarpit.isFlooding('10.0.0.1'), false)
})
