import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { headAt } from '#gateway/testing/stub-replica.ts'
import { leaseTimings } from './options.ts'
import { ReadLease } from './read-lease.ts'

const HEAD = { ...headAt(5), feed: 'a/1' }

for (const [how, end] of [
  [
    'confirms a close',
    (lease) => lease.receive({ kind: 'close', round: { term: 1, step: 1 }, target: HEAD }),
  ],
  ['leaves its group', (lease) => lease.leave()],
] satisfies [string, (lease: ReadLease) => unknown][])
  test(`a gateway publishes the end of its lease before it ${how}`, () => {
    let publishedUntilMs: number | null = null
    const publishedAtEachSend: (number | null)[] = []
    const clock = createVirtualClock()
    const lease: ReadLease = new ReadLease({
      clock,
      metrics: createGatewayMetrics(createMeterRegistry()),
      times: () => leaseTimings(1_000),
      publish: () => void (publishedUntilMs = lease.shared().untilMs),
      send: () => void publishedAtEachSend.push(publishedUntilMs),
      suspended() {},
    })
    lease.request()
    lease.receive({ kind: 'lease', round: { term: 1, step: 0 }, head: HEAD, nonce: 1, forMs: 1_000 })
    assert.equal(publishedUntilMs, clock.nowMs() + 1_000)

    end(lease)

    assert.deepEqual(publishedAtEachSend, [null, null])
  })
