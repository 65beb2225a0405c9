import assert from 'node:assert/strict'
import test from 'node:test'
import { createLongRequestLimiter } from './long-request-limiter.ts'

const neverAborted = new AbortController().signal

test('the limiter admits up to runningMax, queues up to waitingMax, and rejects the rest', async () => {
  const lane = createLongRequestLimiter({ runningMax: 2, waitingMax: 1 })
  assert.equal(lane.acquire(neverAborted), true)
  assert.equal(lane.acquire(neverAborted), true)
  const third = lane.acquire(neverAborted)
  assert.ok(third instanceof Promise)
  assert.equal(lane.acquire(neverAborted), false)
  lane.release()
  assert.equal(await third, true)
  assert.ok(lane.acquire(neverAborted) instanceof Promise, 'the permit passed to the waiter')
})

test('one caller cannot fill the whole wait queue', () => {
  const lane = createLongRequestLimiter({ runningMax: 1, waitingMax: 10 })
  while (lane.acquire(neverAborted, 1) !== false);
  assert.deepEqual([lane.isFull(1), lane.isFull(2)], [true, false])
})

test('waiters are admitted in FIFO order', async () => {
  const lane = createLongRequestLimiter({ runningMax: 1, waitingMax: 4 })
  lane.acquire(neverAborted)
  const order: number[] = []
  const all = [1, 2, 3].map(async (name) => {
    await lane.acquire(neverAborted)
    order.push(name)
    lane.release()
  })
  lane.release()
  await Promise.all(all)
  assert.deepEqual(order, [1, 2, 3])
  assert.equal(lane.acquire(neverAborted), true, 'all permits are free again')
})

test('an aborted waiter frees its queue slot and takes no permit', async () => {
  const lane = createLongRequestLimiter({ runningMax: 1, waitingMax: 1 })
  lane.acquire(neverAborted)
  const controller = new AbortController()
  const waited = lane.acquire(controller.signal)
  controller.abort()
  assert.equal(await waited, false)
  const next = lane.acquire(neverAborted)
  assert.ok(next instanceof Promise)
  lane.release()
  assert.equal(await next, true)
  assert.equal(lane.acquire(controller.signal), false)
})
