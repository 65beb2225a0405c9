import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Snapshot } from '#store/store-view.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { createSharedSnapshots } from './shared-view.ts'

/** A fake store that tracks which of its snapshots are open. */
function shared() {
  const clock = createVirtualClock()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const bound: number[] = []
  let sequence = 1
  let made = 0
  const snapshots = createSharedSnapshots(
    {
      snapshot: () => {
        const number = ++made
        bound.push(number)
        const release = (): void => {
          assert.ok(bound.includes(number), 'a snapshot is released once')
          bound.splice(bound.indexOf(number), 1)
        }
        return { sequence, release } as Snapshot
      },
    },
    { sharedStatus, clock },
  )
  sharedStatus.setSequence(sequence)
  return { clock, sharedStatus, bound, snapshots, committed: () => (sequence = sharedStatus.sequence()) }
}

test('requests share the snapshot of the latest commit', () => {
  const { bound, snapshots } = shared()
  const [first, second] = [snapshots.acquire(), snapshots.acquire()]
  assert.equal(first, second)
  first.release()
  second.release()
  assert.deepEqual(bound, [1], 'kept open for the next request')
})

test('once a commit is announced, each request opens its own snapshot until one contains that commit', () => {
  const { sharedStatus, bound, committed, snapshots } = shared()
  const old = snapshots.acquire()
  sharedStatus.setSequence(2)
  const [during, alsoDuring] = [snapshots.acquire(), snapshots.acquire()]
  assert.notEqual(during, alsoDuring)
  committed()
  const after = snapshots.acquire()
  assert.equal(after.sequence, 2)
  assert.equal(snapshots.acquire(), after)
  for (const one of [old, during, alsoDuring]) one.release()
  assert.deepEqual(bound, [4], 'unused snapshots are released')
})

test('an idle snapshot is released, and one in use is released by its last user', async () => {
  const { clock, bound, snapshots } = shared()
  snapshots.acquire().release()
  await clock.advance(251)
  assert.deepEqual(bound, [])
  const used = snapshots.acquire()
  await clock.advance(251)
  assert.deepEqual(bound, [2])
  const later = snapshots.acquire()
  assert.notEqual(later, used)
  used.release()
  assert.deepEqual(bound, [3])
  later.release()
  snapshots.releaseIdle()
  assert.deepEqual(bound, [])
})
