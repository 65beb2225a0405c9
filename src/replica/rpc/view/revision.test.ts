import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { createRevisionReader, withInvalidation } from './revision.ts'
import { createResultCache } from './result-cache.ts'

test('the result cache is cleared when the fork schedule changes', () => {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const cacheAt = withInvalidation(
    createResultCache(10_000, createMeterRegistry()),
    createRevisionReader(sharedStatus),
  )
  const repairMarker = () => ({ verdict: 'trusted', attempts: 0, copyNumberMin: 0 }) as const
  const fee = (now: number) =>
    cacheAt({ sequence: 1, repairMarker, keyDrops: () => undefined }).get('fee', () =>
      Uint8Array.of(now),
    )?.[0]
  assert.deepEqual([fee(1), fee(2)], [1, 1])
  sharedStatus.incrementForksRevision()
  assert.deepEqual([fee(2), fee(3)], [2, 2])
})
