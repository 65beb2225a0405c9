import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { aborted } from '#base/lib/abort.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { FeedLink } from '#master/feed/feed-link.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'
import { waitForId } from './wait-for-id.ts'

test('waitForId does not take the id of a running master whose records the tail delivers late', async (t) => {
  const clock = createVirtualClock()
  const metrics = createMasterMetrics(createMeterRegistry())
  const conditions = createMasterConditions({ log: silent, metrics })
  const feed = createMemoryRecordLog()
  const stalled = {
    ...feed,
    async *tail(from: number, signal: AbortSignal) {
      await aborted(signal)
      yield* feed.tail(from, signal)
    },
  }
  const deps = {
    openLog: async () => stalled,
    clock,
    random: createPrng(1),
    log: silent,
    metrics,
    conditions,
  }
  const link = await FeedLink.open(() => {}, deps, t.signal)

  let isTaken = false
  const readBack = { otherHolder: () => String(link.position()) }
  const options = { id: 'a', heartbeatMs: 1_000 }
  const waiting = waitForId({ options, deps, conditions, link, readBack }, t.signal).then(
    () => (isTaken = true),
  )

  for (let second = 0; second < 30; second++) {
    await feed.append([Uint8Array.of(second)])
    await clock.advance(1_000)
  }
  assert.equal(isTaken, false)

  await clock.advance(20_000)
  await waiting
})
