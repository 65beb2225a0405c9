import assert from 'node:assert/strict'
import test from 'node:test'
import { createClockOffsets } from './clock-offsets.ts'

test('timestamps from a master with a skewed clock are corrected to within its lowest record latency', () => {
  const clocks = createClockOffsets()
  const aheadMs = 60_000
  const receive = (writtenMs: number, afterMs: number, theirMs = writtenMs): number =>
    clocks.of('m1', writtenMs + aheadMs, writtenMs + afterMs)(theirMs + aheadMs)
  assert.equal(receive(1_000, 3), 1_003)
  assert.equal(receive(2_000, 250), 2_003) // the network was slow
  assert.equal(receive(3_000, 4, 2_900), 2_903)
})

test('a record without a timestamp is dated at its arrival', () => {
  const clocks = createClockOffsets()
  assert.equal(clocks.of('m1', 0, 5_000)(0), 5_000)
  assert.equal(clocks.of('m1', 6_000, 6_002)(0), 6_002)
})

test('the offset of a master is forgotten after many others have written, unless it keeps writing', () => {
  const clocks = createClockOffsets()
  for (const master of ['gone', 'steady']) clocks.of(master, 1_000, 1_001)
  for (let i = 0; i < 100; i++) clocks.of(i % 10 === 0 ? 'steady' : `m${i}`, 2_000, 2_050)
  const receive = (master: string): number => clocks.of(master, 3_000, 3_050)(3_000)
  assert.deepEqual([receive('gone'), receive('steady')], [3_050, 3_001])
})
