import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { TransientMap } from '#base/lib/transient-map.ts'
import { watchDeadlines } from './deadlines.ts'

function deadlines() {
  const clock = createVirtualClock()
  const late: number[] = []
  const requests = new TransientMap<number, { dueMs: number }>()
  const kept = watchDeadlines(requests, clock, (id) => {
    requests.delete(id)
    late.push(id)
  })
  const after = (id: number, delayMs: number): void => {
    requests.set(id, { dueMs: clock.nowMs() + delayMs })
    kept.schedule(clock.nowMs() + delayMs)
  }
  return { clock, late, kept, requests, after }
}

test('watchDeadlines calls onDue at each deadline, regardless of insertion order', async () => {
  const { clock, late, after } = deadlines()
  after(1, 300)
  after(2, 100)
  after(3, 200)
  await clock.advance(99)
  assert.deepEqual(late, [])
  await clock.advance(1)
  assert.deepEqual(late, [2])
  await clock.advance(100)
  assert.deepEqual(late, [2, 3])
  after(4, 50)
  await clock.advance(50)
  assert.deepEqual(late, [2, 3, 4])
  await clock.advance(50)
  assert.deepEqual(late, [2, 3, 4, 1])
})

test('watchDeadlines skips a deleted request and still expires the others', async () => {
  const { clock, late, kept, requests, after } = deadlines()
  after(1, 100)
  after(2, 200)
  requests.delete(1)
  await clock.advance(200)
  assert.deepEqual(late, [2])
  after(3, 100)
  kept.close()
  await clock.advance(1_000)
  assert.deepEqual(late, [2])
})
