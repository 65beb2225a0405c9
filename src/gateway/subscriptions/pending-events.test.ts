import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8, type Hex } from '#base/lib/bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import type { Announced } from './pending.ts'
import { createPendingEvents } from './pending-events.ts'

const by = {} as Link

/** Sets up subscriptions to transactions that the test announces. No node has transaction 9. */
async function rig() {
  const clock = createVirtualClock()
  await clock.advance(100)
  const meter = createMeterRegistry()
  const listeners = new Set<(announced: readonly Announced[]) => void>()
  const events = createPendingEvents({
    pending: {
      subscribe(_form, onAnnounced = () => {}) {
        listeners.add(onAnnounced)
        return () => listeners.delete(onAnnounced)
      },
      whenStarted: () => undefined,
    },
    async objects(some) {
      await clock.sleep(1)
      return some.map(({ hash }) => (hash === '0x9' ? undefined : `{"hash":"${hash}"}`))
    },
    clock,
    metrics: createGatewayMetrics(meter),
  })
  const open = (form: 'hash' | 'full', owner = {}) => {
    const received: string[] = []
    const notify = (result: Uint8Array): undefined => void received.push(fromUtf8(result))
    return { received, close: events.open(form, { notify, onLost: assert.fail, owner }) }
  }
  const announce = async (hashes: readonly Hex[], atMs = clock.nowMs()): Promise<void> => {
    for (const onAnnounced of listeners) onAnnounced(hashes.map((hash) => ({ hash, atMs, by, offsets: [] })))
    await clock.advance(5_000)
  }
  return { open, announce, listeners, meter }
}

test('subscriptions receive hashes or full transactions in order, from subscribe to unsubscribe', async () => {
  const { open, announce, listeners } = await rig()
  const hashes = open('hash')
  const full = open('full')
  await announce(['0x1'], 50)
  await announce(['0x2', '0x9', '0x3'])
  assert.deepEqual(hashes.received, ['"0x2"', '"0x9"', '"0x3"'])
  assert.deepEqual(full.received, ['{"hash":"0x2"}', '{"hash":"0x3"}'])
  hashes.close()
  await announce(['0x4'])
  full.close()
  assert.deepEqual([hashes.received.length, full.received.length, listeners.size], [3, 3, 0])
})

test('a flood of full transactions is dropped over the limit and counted', async () => {
  const { open, announce, meter } = await rig()
  const { received } = open('full')
  const most = gatewayLimits.pendingTransactionsMax.value
  await announce(Array.from({ length: most + 7 }, (_, n): Hex => `0x1${n.toString(16)}`))
  assert.equal(received.length, most)
  assert.match(meter.render(), /^drover_gateway_pending_transactions_dropped_total 7$/m)
})

test('thousands of pending-transaction subscriptions are notified over several event loop turns', async () => {
  const { open, announce } = await rig()
  const owner = {}
  const many = Array.from({ length: 4_000 }, () => open('hash', owner))
  const other = open('hash')
  const notifiedCount = (): number => many.filter(({ received }) => received.length > 0).length
  const announced = announce(['0x1'])
  assert.ok(notifiedCount() > 0 && notifiedCount() <= 250)
  assert.deepEqual(other.received, ['"0x1"'])
  await announced
  assert.equal(notifiedCount(), 4_000)
})
