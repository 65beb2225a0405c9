import assert from 'node:assert/strict'
import test from 'node:test'
import { createSyncRate, estimateCatchUpMs } from './sync-rate.ts'
import { medianGapMs } from '#ethereum/chain/header/timestamps.ts'

test('estimateCatchUpMs accounts for the blocks that arrive in the meantime', () => {
  const pace = createSyncRate()
  assert.equal(estimateCatchUpMs(100, pace, 1_000), null)
  pace.add(0, 0)
  pace.add(11, 1_000)
  assert.equal(estimateCatchUpMs(100, pace, 1_000), null, 'one second shows no rate')
  pace.add(33, 3_000) // 11 blocks a second, where the chain makes one
  assert.equal(Math.round(estimateCatchUpMs(100, pace, 1_000) ?? 0), 10_000)
  assert.equal(estimateCatchUpMs(100, pace, 50), null)
  assert.equal(estimateCatchUpMs(10, pace, 91), null, 'it is only keeping up')
  assert.equal(estimateCatchUpMs(100, pace, null), null)
})

test('block time is a median, so one long pause does not change it', () => {
  assert.equal(medianGapMs([0, 1_000, 2_000, 60_000, 61_000]), 1_000)
  assert.equal(medianGapMs([5]), null)
})
