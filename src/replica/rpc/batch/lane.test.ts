import assert from 'node:assert/strict'
import test from 'node:test'
import { createLane } from './lane.ts'

const patient = new AbortController().signal

test('the limiter admits up to runningMax, queues up to waitingMax, and rejects the rest', async () => {
  const lane = createLane({ runningMax: 2, waitingMax: 1 })
  assert.equal(lane.enter(patient), true)
  assert.equal(lane.enter(patient), true)
  const third = lane.enter(patient)
  assert.ok(third instanceof Promise)
  assert.equal(lane.enter(patient), false)
  lane.leave()
  assert.equal(await third, true)
  assert.ok(lane.enter(patient) instanceof Promise, 'the permit passed to the waiter')
})

test('one caller cannot fill the whole wait queue', () => {
  const lane = createLane({ runningMax: 1, waitingMax: 10 })
  while (lane.enter(patient, 1) !== false);
  assert.deepEqual([lane.isFull(1), lane.isFull(2)], [true, false])
})

test('waiters are admitted in FIFO order', async () => {
  const lane = createLane({ runningMax: 1, waitingMax: 4 })
  lane.enter(patient)
  const order: number[] = []
  const all = [1, 2, 3].map(async (name) => {
    await lane.enter(patient)
    order.push(name)
    lane.leave()
  })
  lane.leave()
  await Promise.all(all)
  assert.deepEqual(order, [1, 2, 3])
  assert.equal(lane.enter(patient), true, 'all permits are free again')
})

test('an aborted waiter frees its queue slot and takes no permit', async () => {
  const lane = createLane({ runningMax: 1, waitingMax: 1 })
  lane.enter(patient)
  const gone = new AbortController()
  const waited = lane.enter(gone.signal)
  gone.abort()
  assert.equal(await waited, false)
  const next = lane.enter(patient)
  assert.ok(next instanceof Promise)
  lane.leave()
  assert.equal(await next, true)
  assert.equal(lane.enter(gone.signal), false)
})
