import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createStatusTimestamps, MEMBERS_MAX } from './status-timestamps.ts'

test('StatusTimestamps keeps the time at which each recent head was first served', async () => {
  const clock = createVirtualClock()
  const times = createStatusTimestamps(clock)
  for (let number = 1; number <= 20; number++) {
    times.headMoved({ number, hash: `0x${number}` as BlockHash })
    await clock.advance(1_000)
    times.headMoved({ number, hash: `0x${number}` as BlockHash }) // as when a block is finalized
  }
  const heads = times.heads()
  assert.equal(heads.length, 16)
  assert.deepEqual(heads.slice(0, 2), [
    { number: 20, hash: '0x20', ageMs: 1_000 },
    { number: 19, hash: '0x19', ageMs: 2_000 },
  ])
})

test('StatusTimestamps measures a member state from its last change, however often it is reported', async () => {
  const clock = createVirtualClock()
  const times = createStatusTimestamps(clock)
  assert.equal(times.stateSeconds('r1'), null)
  times.recordMemberState('r1', 'ready')
  for (let i = 0; i < 5; i++) {
    await clock.advance(500)
    times.recordMemberState('r1', 'ready')
  }
  assert.equal(times.stateSeconds('r1'), 2)
  times.memberLeft('r1')
  await clock.advance(1_200)
  assert.deepEqual([times.isResponsive('r1'), times.stateSeconds('r1'), times.upSeconds()], [false, 1, 3])
})

test('a connected but silent member counts as down since its last status, and starts over with the next one', async () => {
  const clock = createVirtualClock()
  const times = createStatusTimestamps(clock)
  times.recordMemberState('r1', 'ready')
  await clock.advance(900)
  times.recordMemberState('r1', 'ready')
  assert.equal(times.isResponsive('r1'), true)
  await clock.advance(3_000)
  assert.deepEqual([times.isResponsive('r1'), times.stateSeconds('r1')], [false, 3])
  times.recordMemberState('r1', 'ready')
  assert.deepEqual([times.isResponsive('r1'), times.stateSeconds('r1')], [true, 0])
})

test('StatusTimestamps forgets the members that left longest ago, but never one that still reports', () => {
  const times = createStatusTimestamps(createVirtualClock())
  const addresses = Array.from({ length: 3 * MEMBERS_MAX }, (_, i) => `10.0.0.1:${i}`)
  for (const address of addresses) {
    times.recordMemberState('steady', 'ready')
    times.recordMemberState(address, 'ready')
    times.memberLeft(address)
  }
  const remembered = addresses.filter((address) => times.stateSeconds(address) !== null)
  assert.deepEqual(remembered, addresses.slice(1 - MEMBERS_MAX))
  assert.equal(times.isResponsive('steady'), true)
})
