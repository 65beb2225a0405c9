import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { ReorgHold } from './reorg-hold.ts'

for (const blockMs of [200, 1_000])
  test(`without timestamps, ReorgHold stays at two block times of ${blockMs} ms after a stall and a burst`, async () => {
    const clock = createVirtualClock()
    const hold = new ReorgHold(clock, () => undefined)
    let number = 0
    const apply = async (blocks: number, eachMs: number): Promise<void> => {
      for (let i = 0; i < blocks; i++) {
        await clock.advance(eachMs)
        hold.applied(++number)
      }
    }
    await apply(100, blockMs)
    await clock.advance(100 * blockMs)
    await apply(100, 20)
    assert.equal(hold.waitMs(number, number - 1, Number.POSITIVE_INFINITY), 2 * blockMs)
  })

test('ReorgHold waits no longer on a slow chain than on mainnet, so that held requests do not time out', () => {
  for (const blockMs of [12_000, 15_000, 60_000])
    assert.equal(new ReorgHold(createVirtualClock(), () => blockMs).waitMs(2, 1, Infinity), 24_000)
})
