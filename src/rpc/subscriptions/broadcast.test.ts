import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { TOTAL_QUEUED_MAX, Broadcast } from './broadcast.ts'
import { subscriptionLimits } from './limits.ts'

/** The owner of a consumer is the first letter of its id. */
function rig() {
  const clock = createVirtualClock()
  const delivered = new Map<string, string>()
  const order: string[] = []
  const dropped = new Set<string>()
  const owners: Record<string, object> = {}
  const made: Broadcast<string, number> = new Broadcast(clock, {
    queueOf: ([owner = '']) => (dropped.has(owner) ? undefined : made.queueOf((owners[owner] ??= {}))),
    deliver(id, result) {
      order.push(id)
      delivered.set(id, (delivered.get(id) ?? '') + fromUtf8(result))
    },
    onOverflow: ([owner]) => void dropped.add(owner as string),
  })
  return { clock, delivered, order, dropped, broadcast: made.publish.bind(made) }
}
const idsOf = (owner: string, count: number) => Array.from({ length: count }, (_, i) => `${owner}${i}`)

test('Broadcast delivers each event in order to thousands of consumers, a few per turn', async () => {
  const { clock, delivered, order, broadcast } = rig()
  for (const event of ['a', 'b', 'c']) broadcast(idsOf('x', 2_000), utf8(event), 0)
  assert.equal(order.length, 100)
  await clock.advance(1)
  assert.deepEqual([...new Set(delivered.values())], ['abc'])
  assert.equal(order.length, 6_000)
  broadcast(['x0'], utf8('d'), 0)
  assert.equal(delivered.get('x0'), 'abcd')
})

test('Broadcast does not let an owner with thousands of subscriptions delay the others', async () => {
  const { clock, delivered, order, broadcast } = rig()
  for (const event of ['a', 'b', 'c']) broadcast([...idsOf('x', 4_000), 'y'], utf8(event), 0)
  await clock.advance(1)
  assert.equal(delivered.get('y'), 'abc')
  assert.ok(order.lastIndexOf('y') < 400, `after ${order.lastIndexOf('y')} others`)
})

test("Broadcast delivers an owner's queued events together, so that they need one write", async () => {
  const { clock, order, broadcast } = rig()
  broadcast(idsOf('w', 100), utf8('fills the first turn'), 0)
  for (const event of ['a', 'b']) broadcast(['x', 'y'], utf8(event), 0)
  await clock.advance(1)
  assert.deepEqual(order.slice(100), ['x', 'x', 'y', 'y'])
})

test('Broadcast drops only the owner whose queue overflows', async () => {
  const { clock, delivered, order, dropped, broadcast } = rig()
  const events = Math.ceil(subscriptionLimits.queuedNotificationsMax.value / 4_000) + 2
  for (let i = 0; i < events; i++) broadcast([...idsOf('x', 4_000), 'y'], utf8('.'), 0)
  await clock.advance(1)
  assert.deepEqual([...dropped], ['x'])
  assert.equal(delivered.get('y')?.length, events)
  assert.ok(order.length < subscriptionLimits.queuedNotificationsMax.value / 10, 'the rest is dropped')
})

test('Broadcast drops the owners with the longest queues when the total limit is reached', async () => {
  const { clock, delivered, dropped, broadcast } = rig()
  const owners = Array.from({ length: 40 }, (_, i) => String.fromCharCode(0x100 + i))
  const ids = [...owners.flatMap((owner) => idsOf(owner, 1_000)), 'y']
  const events = Math.ceil((1.2 * TOTAL_QUEUED_MAX) / ids.length)
  for (let i = 0; i < events; i++) broadcast(ids, utf8('.'), 0)
  await clock.advance(1)
  assert.ok(dropped.size > 0 && dropped.size < 10, `${dropped.size} owners were dropped`)
  assert.equal(delivered.get('y')?.length, events)
})

test('Broadcast delivers a whole block of logs to each of thousands of owners', async () => {
  const { clock, delivered, dropped, broadcast } = rig()
  const ids = Array.from({ length: 5_000 }, (_, i) => String.fromCharCode(0x100 + i))
  const events = Math.ceil((1.1 * TOTAL_QUEUED_MAX) / ids.length)
  for (let i = 0; i < events; i++) broadcast(ids, utf8('.'), 0)
  await clock.advance(1)
  assert.equal(dropped.size, 0)
  assert.deepEqual(new Set(delivered.values()), new Set(['.'.repeat(events)]))
})

test('Broadcast skips no owner when a consumer publishes during delivery', async () => {
  const clock = createVirtualClock()
  const delivered = new Set<number>()
  const owners = Array.from({ length: 1_000 }, () => ({}))
  const made: Broadcast<number, undefined> = new Broadcast(clock, {
    queueOf: (id) => made.queueOf(owners[id] as object),
    deliver(id, result) {
      delivered.add(id)
      if (id === 150) made.publish([], result, undefined)
    },
    onOverflow: () => assert.fail('no line is long'),
  })
  made.publish([...owners.keys()], utf8('a'), undefined)
  await clock.advance(1)
  assert.equal(delivered.size, owners.length)
})
