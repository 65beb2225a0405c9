import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMemoryBudget, type MemoryBudget } from '#base/io/memory-budget.ts'
import { Broadcast } from './broadcast.ts'
import { subscriptionLimits } from './limits.ts'

/** The owner of a consumer is the first letter of its id. */
function rig(budget?: MemoryBudget) {
  const clock = createVirtualClock()
  const delivered = new Map<string, string>()
  const order: string[] = []
  const dropped = new Set<string>()
  /** Owners that take nothing more until their promise resolves. */
  const stalled = new Map<string, Promise<void>>()
  const owners: Record<string, object> = {}
  const made: Broadcast<string, number> = new Broadcast(
    clock,
    {
      queueOf: ([owner = '']) => (dropped.has(owner) ? undefined : made.queueOf((owners[owner] ??= {}))),
      deliver(id, result) {
        order.push(id)
        delivered.set(id, (delivered.get(id) ?? '') + fromUtf8(result.subarray(0, 1)))
        return stalled.get(id.charAt(0))
      },
      onOverflow: ([owner]) => void dropped.add(owner as string),
    },
    budget,
  )
  const broadcast = (ids: readonly string[], result: Uint8Array, count = 1): void =>
    made.publish(
      ids,
      Array.from({ length: count }, (_, at) => ({ result, at })),
    )
  return { clock, delivered, order, dropped, stalled, broadcast }
}
const idsOf = (owner: string, count: number) => Array.from({ length: count }, (_, i) => `${owner}${i}`)

test('Broadcast delivers each event in order to thousands of consumers, a few per turn', async () => {
  const { clock, delivered, order, broadcast } = rig()
  for (const event of ['a', 'b', 'c']) broadcast(idsOf('x', 2_000), utf8(event))
  assert.equal(order.length, 100)
  await clock.advance(1)
  assert.deepEqual([...new Set(delivered.values())], ['abc'])
  assert.equal(order.length, 6_000)
  broadcast(['x0'], utf8('d'))
  assert.equal(delivered.get('x0'), 'abcd')
})

test('Broadcast does not let an owner with thousands of subscriptions delay the others', async () => {
  const { clock, delivered, order, broadcast } = rig()
  for (const event of ['a', 'b', 'c']) broadcast([...idsOf('x', 4_000), 'y'], utf8(event))
  await clock.advance(1)
  assert.equal(delivered.get('y'), 'abc')
  assert.ok(order.lastIndexOf('y') < 400, `after ${order.lastIndexOf('y')} others`)
})

test("Broadcast delivers an owner's queued events together, so that they need one write", async () => {
  const { clock, order, broadcast } = rig()
  broadcast(idsOf('w', 100), utf8('fills the first turn'))
  for (const event of ['a', 'b']) broadcast(['x', 'y'], utf8(event))
  await clock.advance(1)
  assert.deepEqual(order.slice(100), ['x', 'x', 'y', 'y'])
})

test('Broadcast keeps a large block for thousands of stalled readers, and does not delay the others', async () => {
  const { clock, delivered, dropped, stalled, broadcast } = rig()
  const ids = Array.from({ length: 5_000 }, (_, i) => String.fromCharCode(0x100 + i))
  const reader = Promise.withResolvers<void>()
  for (const id of ids) stalled.set(id, new Promise(() => {}))
  stalled.set('x', reader.promise)
  broadcast([...ids, 'x', 'y'], utf8('.'.repeat(550)), 24_000)
  await clock.advance(6_000)
  assert.deepEqual([delivered.get('x')?.length, delivered.get('y')?.length], [1, 24_000])
  stalled.delete('x')
  reader.resolve()
  await clock.advance(1)
  assert.deepEqual([delivered.get('x')?.length, dropped.size], [24_000, 0])
})

test('Broadcast keeps an owner that is far behind until memory is low', async () => {
  let isLow = false
  const uses = [{ source: 'system', usedBytes: 0, limitBytes: 2 ** 34 }] as const
  const budget = createMemoryBudget(uses, { isLowOnMemory: () => isLow }, () => 1)
  const { clock, delivered, dropped, stalled, broadcast } = rig(budget)
  const result = new Uint8Array(subscriptionLimits.queuedNotificationsBytesMax.value / 10)
  stalled.set('x', new Promise(() => {}))
  for (let block = 0; block < 10; block++) {
    broadcast(['x', 'y'], result, 2)
    await clock.advance(60_000)
  }
  assert.equal(dropped.size, 0)

  isLow = true
  broadcast(['x', 'y'], result, 2)
  await clock.advance(1)
  assert.deepEqual([[...dropped], delivered.get('y')?.length], [['x'], 22])
})

test('Broadcast drops the owner that is furthest behind at the memory limit', async () => {
  const { clock, dropped, stalled, broadcast } = rig()
  const result = new Uint8Array(subscriptionLimits.queuedNotificationsBytesMax.value / 1_000)
  const count = 300
  for (const id of ['x', 'y']) stalled.set(id, new Promise(() => {}))
  for (const ids of [['x'], ['x'], ['x', 'y', 'z']]) broadcast(ids, result, count)
  await clock.advance(1)
  assert.equal(dropped.size, 0)
  broadcast(['x', 'y', 'z'], result, count)
  await clock.advance(1)
  assert.deepEqual([...dropped], ['x'])
})

test('Broadcast skips no owner when a consumer publishes during delivery', async () => {
  const clock = createVirtualClock()
  const delivered = new Set<number>()
  const owners = Array.from({ length: 1_000 }, () => ({}))
  const made: Broadcast<number, undefined> = new Broadcast(clock, {
    queueOf: (id) => made.queueOf(owners[id] as object),
    deliver(id, result) {
      delivered.add(id)
      if (id === 150) made.publish([0], [{ result, at: undefined }])
      return undefined
    },
    onOverflow: () => assert.fail('no line is long'),
  })
  made.publish([...owners.keys()], [{ result: utf8('a'), at: undefined }])
  await clock.advance(1)
  assert.equal(delivered.size, owners.length)
})
