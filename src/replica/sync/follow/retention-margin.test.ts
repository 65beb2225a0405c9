import assert from 'node:assert/strict'
import test from 'node:test'
import { createConditions } from '#base/telemetry/conditions.ts'
import type { Logger } from '#base/io/logger.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createApplierMetrics, REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { retentionMarginSeconds, watchRetentionMargin } from './retention-margin.ts'

test("retentionMarginSeconds divides the store's distance from the feed's start by the record rate", () => {
  const at = (atMs: number, first: number, next: number) => ({ atMs, first, next })
  assert.equal(retentionMarginSeconds([], 10), undefined)
  assert.equal(retentionMarginSeconds([at(0, 0, 100)], 10), Number.POSITIVE_INFINITY)
  assert.equal(retentionMarginSeconds([at(0, 50, 100)], 80), undefined)
  assert.equal(retentionMarginSeconds([at(0, 40, 100), at(10_000, 50, 120)], 80), 15) // 30 records at two per second
  assert.equal(retentionMarginSeconds([at(0, 40, 100), at(10_000, 90, 120)], 80), 0)
  assert.equal(retentionMarginSeconds([at(0, 40, 100), at(10_000, 50, 100)], 80), undefined) // no new records
})

test('watchRetentionMargin logs once when the margin is too short and once when it recovers', async () => {
  const clock = createVirtualClock()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const logged: string[] = []
  const log: Logger = {
    ...silent,
    warn: (message) => void logged.push(`warn ${message}`),
    info: (message) => void logged.push(`info ${message}`),
  }
  let next = 1_000
  let first = 0
  const stop = new AbortController()
  const metrics = createApplierMetrics(createMeterRegistry())
  const conditions = createConditions(REPLICA_CONDITIONS, { log, gauge: metrics.condition })
  // The feed grows by ten records per poll, and the store stays at its end.
  const bounds = async () => {
    next += 10
    sharedStatus.setApplied(next)
    return { first, next }
  }
  const watching = watchRetentionMargin(
    { feedRetentionMinMs: 100_000 },
    { sharedStatus, clock, conditions, metrics, bounds },
    stop.signal,
  )
  await clock.advance(30_000)
  assert.deepEqual(sharedStatus.feedRetention(), { first: 0, seconds: Number.POSITIVE_INFINITY })
  first = 1_000
  await clock.advance(30_000)
  assert.equal(sharedStatus.feedRetention()?.first, 1_000)
  assert.match(logged.join('\n'), /^warn feed retention is low/)
  assert.equal(logged.length, 1)
  await clock.advance(120_000) // the feed grows and nothing is trimmed
  assert.match(logged[1] ?? '', /^info .* sufficient again/)
  assert.equal(logged.length, 2)
  stop.abort()
  await watching
})
