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
