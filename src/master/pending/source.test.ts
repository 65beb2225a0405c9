import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Hex } from '#lib/bytes.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createMasterMetrics } from '#master/metrics.ts'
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
    { clock, metrics: createMasterMetrics(createMeterRegistry()) },
    (task) => void task(lifetime.signal),
  )
  const received: number[] = []
  const follow = (): (() => void) =>
    source.follow({ onTransactions: (some) => received.push(...some.map(({ hash }) => Number(hash))) > 0 })
  const [leave, leaveToo] = [follow(), follow()]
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
