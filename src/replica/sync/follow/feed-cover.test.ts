import assert from 'node:assert/strict'
import test from 'node:test'
import { createConditions } from '#telemetry/conditions.ts'
import type { Logger } from '#io/logger.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createApplierMetrics, REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { coverSeconds, watchFeedCover } from './feed-cover.ts'

test("retentionMarginSeconds divides the store's distance from the feed's start by the record rate", () => {
  const at = (atMs: number, first: number, next: number) => ({ atMs, first, next })
  assert.equal(coverSeconds([], 10), undefined)
  assert.equal(coverSeconds([at(0, 0, 100)], 10), Number.POSITIVE_INFINITY)
  assert.equal(coverSeconds([at(0, 50, 100)], 80), undefined)
  assert.equal(coverSeconds([at(0, 40, 100), at(10_000, 50, 120)], 80), 15) // 30 records at two per second
  assert.equal(coverSeconds([at(0, 40, 100), at(10_000, 90, 120)], 80), 0)
  assert.equal(coverSeconds([at(0, 40, 100), at(10_000, 50, 100)], 80), undefined) // no new records
})

test('watchRetentionMargin logs once when the margin is too short and once when it recovers', async () => {
  const clock = createVirtualClock()
  const board = createBoard(new SharedArrayBuffer(BOARD_BYTES))
  const told: string[] = []
  const log: Logger = {
    ...silent,
    warn: (message) => void told.push(`warn ${message}`),
    info: (message) => void told.push(`info ${message}`),
  }
  let next = 1_000
  let first = 0
  const stop = new AbortController()
  const metrics = createApplierMetrics(createMeterRegistry())
  const conditions = createConditions(REPLICA_CONDITIONS, { log, gauge: metrics.condition })
  // The feed grows by ten records per poll, and the store stays at its end.
  const bounds = async () => {
    next += 10
    board.setApplied(next)
    return { first, next }
  }
  const watching = watchFeedCover(
    { feedRetentionMinMs: 100_000 },
    { board, clock, conditions, metrics, bounds },
    stop.signal,
  )
  await clock.advance(30_000)
  assert.deepEqual(board.feedCover(), { first: 0, seconds: Number.POSITIVE_INFINITY })
  first = 1_000
  await clock.advance(30_000)
  assert.equal(board.feedCover()?.first, 1_000)
  assert.match(told.join('\n'), /^warn feed retention is low/)
  assert.equal(told.length, 1)
  await clock.advance(120_000) // the feed grows and nothing is trimmed
  assert.match(told[1] ?? '', /^info .* sufficient again/)
  assert.equal(told.length, 2)
  stop.abort()
  await watching
})
