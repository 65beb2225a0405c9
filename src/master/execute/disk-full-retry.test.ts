import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault } from '#lib/fault.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'
import type { ExecutorClient } from './messages.ts'
import { retryOnDiskFull, retryRestore } from './disk-full-retry.ts'

function rig(outcomes: (Fault | string)[]) {
  const clock = createVirtualClock()
  const errors: string[] = []
  const inner: ExecutorClient = {
    request: () => {
      const next = outcomes.shift()
      return next instanceof Fault ? Promise.reject(next) : Promise.resolve(next as never)
    },
    close: () => {},
  }
  const log = { ...silent, error: (line: string) => errors.push(line) }
  const conditions = createMasterConditions({ log, metrics: createMasterMetrics(createMeterRegistry()) })
  return { executor: retryOnDiskFull(inner, { clock, conditions }), clock, errors, outcomes, conditions }
}
const full = new Fault('store/disk-low', 'no room')

test('retryOnDiskFull repeats a request while the disk is full and logs it once', async () => {
  const { executor, clock, errors, conditions } = rig([full, full, full, '0x1'])
  const pending = executor.request('hashAt', { number: 1 })
  await clock.advance(500)
  assert.deepEqual(conditions.all(), ['store/disk-low'])
  await clock.advance(5_000)
  assert.equal(await pending, '0x1')
  assert.equal(errors.length, 1)
  assert.deepEqual(conditions.all(), [])
})

test('retryOnDiskFull rethrows any other error', async () => {
  const { executor, outcomes } = rig([new Fault('store/damaged', 'broken'), '0x1'])
  await assert.rejects(executor.request('hashAt', { number: 1 }), { code: 'store/damaged' })
  assert.equal(outcomes.length, 1)
})

test('retryRestore waits for disk space with the condition, and for nothing else', async () => {
  const deps = rig([])
  const faults = [
    full,
    new Fault('snapshot/storage', '', {}, { cause: full }),
    new Fault('snapshot/none', ''),
  ]
  const restoring = retryRestore(() => Promise.reject(faults.shift()), deps, new AbortController().signal)
  const ended = assert.rejects(restoring, { code: 'snapshot/none' })
  await deps.clock.advance(500)
  assert.deepEqual(deps.conditions.all(), ['store/disk-low'])
  await deps.clock.advance(30_000)
  await ended
  assert.deepEqual(deps.conditions.all(), [])
})
