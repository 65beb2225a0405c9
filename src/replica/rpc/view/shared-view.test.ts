import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { StoreView } from '#store/store-view.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { createSharedViews } from './shared-view.ts'

/** A fake store that tracks which of its views are open. */
function shared() {
  const clock = createVirtualClock()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const bound: number[] = []
  let sequence = 1
  let made = 0
  const views = createSharedViews(
    {
      view: () => {
        const number = ++made
        bound.push(number)
        const release = (): void => {
          assert.ok(bound.includes(number), 'a view is released once')
          bound.splice(bound.indexOf(number), 1)
        }
        return { sequence, release } as StoreView
      },
    },
    { sharedStatus, clock },
  )
  sharedStatus.setSequence(sequence)
  return { clock, sharedStatus, bound, views, committed: () => (sequence = sharedStatus.sequence()) }
}

test('requests share the view of the latest commit', () => {
  const { bound, views } = shared()
  const first = views.acquire()
  const second = views.acquire()
  assert.equal(first, second)
  first.release()
  second.release()
  assert.deepEqual(bound, [1], 'kept open for the next request')
})

test('once a commit is announced, each request opens its own view until one contains that commit', () => {
  const { sharedStatus, bound, committed, views } = shared()
  const old = views.acquire()
  sharedStatus.setSequence(2)
  const during = views.acquire()
  const alsoDuring = views.acquire()
  assert.notEqual(during, alsoDuring)
  committed()
  const after = views.acquire()
  assert.equal(after.sequence, 2)
  assert.equal(views.acquire(), after)
  for (const one of [old, during, alsoDuring]) one.release()
  assert.deepEqual(bound, [4], 'unused views are released')
})

test('an idle view is released, and one in use is released by its last user', async () => {
  const { clock, bound, views } = shared()
  views.acquire().release()
  await clock.advance(251)
  assert.deepEqual(bound, [])
  const used = views.acquire()
  await clock.advance(251)
  assert.deepEqual(bound, [2])
  const later = views.acquire()
  assert.notEqual(later, used)
  used.release()
  assert.deepEqual(bound, [3])
  later.release()
  views.releaseIdle()
  assert.deepEqual(bound, [])
})
