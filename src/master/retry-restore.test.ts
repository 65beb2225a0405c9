import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMasterConditions, createMasterMetrics } from './metrics.ts'
import { retryRestore } from './retry-restore.ts'

const full = new Fault('store/disk-low', 'no room')

test('retryRestore waits for disk space and for readable snapshots with a condition, and for nothing else', async () => {
  const conditions = createMasterConditions({
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const deps = { clock: createVirtualClock(), conditions }
  const faults = [
    full,
    new Fault('snapshot/storage', '', {}, { cause: full }),
    new Fault('snapshot/storage', ''),
    new Fault('snapshot/damaged', ''),
    new Fault('snapshot/none', ''),
  ]
  const restoring = retryRestore(() => Promise.reject(faults.shift()), deps, new AbortController().signal)
  const ended = assert.rejects(restoring, { code: 'snapshot/none' })
  await deps.clock.advance(500)
  assert.deepEqual(deps.conditions.all(), ['store/disk-low'])
  await deps.clock.advance(30_000)
  assert.deepEqual(deps.conditions.all(), ['snapshot/unreadable'])
  await deps.clock.advance(10_000)
  await ended
  assert.deepEqual(deps.conditions.all(), [])
})
