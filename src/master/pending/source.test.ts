import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { PendingEvents } from './listen.ts'
import { createPendingSource, PENDING_TTL_MS } from './source.ts'

test("PendingSource listens from the first gateway's subscription until a few minutes after the last one ends", async () => {
  const clock = createVirtualClock()
  const lifetime = new AbortController()
  let listening = 0
  let announce = (_hash: Hex): void => {}
  const source = createPendingSource(
    async ({ onSubscribed, onTransaction }, signal) => {
      listening++
      announce = onTransaction
      onSubscribed()
      signal.addEventListener('abort', () => listening--)
    },
    { clock, random: { unit: () => 0 }, metrics: createMasterMetrics(createMeterRegistry()) },
    (task) => void task(lifetime.signal),
  )
  const received: number[] = []
  const follow = (): (() => void) =>
    source.follow(
      {
        onTransactions: ({ transactions: some }) =>
          received.push(...some.map(({ hash }) => Number(hash))) >= 0,
      },
      'hash',
    ).stop
  const leave = follow()
  const leaveToo = follow()
  assert.equal(listening, 1)
  leave()
  leaveToo()
  announce('0x1')
  await clock.advance(PENDING_TTL_MS / 2)
  assert.deepEqual(received, [])
  const leaveAgain = follow()
  assert.deepEqual(received, [1], 'it was announced while no gateway was subscribed')
  await clock.advance(2 * PENDING_TTL_MS)
  assert.equal(listening, 1)
  leaveAgain()
  await clock.advance(PENDING_TTL_MS)
  assert.equal(listening, 0)
  follow()()
  assert.deepEqual([listening, received], [1, [1]], 'too old')
})

/** Creates a source whose subscriptions the test drives, and one follower that can refuse batches. */
function rig() {
  const clock = createVirtualClock()
  const open: PendingEvents[] = []
  const source = createPendingSource(
    async (events, signal) => {
      open.push(events)
      signal.addEventListener('abort', () => open.splice(open.indexOf(events), 1))
    },
    { clock, random: { unit: () => 0 }, metrics: createMasterMetrics(createMeterRegistry()) },
    (task) => void task(new AbortController().signal),
  )
  const link = { isCongested: false, received: [] as string[] }
  const follower = source.follow(
    {
      onTransactions({ transactions: some }) {
        if (link.isCongested) return false
        link.received.push(
          ...(some.length === 0 ? ['confirmed'] : some.map(({ hash, json }) => json ?? hash)),
        )
        return true
      },
    },
    'hash',
  )
  const hashes = open[0] as PendingEvents
  hashes.onSubscribed()
  return { clock, open, link, follower, hashes }
}

test('PendingSource changes to full transactions and back, without a gap or a duplicate', async () => {
  const { clock, open, link, follower, hashes } = rig()
  follower.want('full')
  const full = open[1] as PendingEvents
  hashes.onTransaction('0x1')
  full.onSubscribed()
  full.onTransaction('0x1', 'full 1')
  hashes.onTransaction('0x2')
  hashes.onTransaction('0x3')
  full.onTransaction('0x3', 'full 3')
  await clock.advance(2_000)
  assert.deepEqual(link.received, ['confirmed', '0x1', 'confirmed', 'full 3', '0x2'])
  assert.deepEqual(open, [full])
  follower.want('hash')
  await clock.advance(PENDING_TTL_MS)
  open[1]?.onSubscribed()
  await clock.advance(2_000)
  assert.deepEqual(
    open.map(({ form }) => form),
    ['hash'],
  )
})

test('PendingSource keeps a burst for a congested link', async () => {
  const { clock, link, hashes } = rig()
  link.isCongested = true
  const burst = Array.from({ length: 5_000 }, (_, n): Hex => `0x${n}`)
  for (const hash of burst) hashes.onTransaction(hash)
  await clock.advance(100)
  link.isCongested = false
  await clock.advance(100)
  assert.deepEqual(link.received, ['confirmed', ...burst])
})
