import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { renderMetrics } from './docs.ts'

test('renderMetrics lists every metric that a process serves', () => {
  const meter = createMeterRegistry()
  for (const create of [createMasterMetrics, createApplierMetrics, createGatewayMetrics]) create(meter)
  const served = meter.snapshot().map(({ name }) => name)
  const page = renderMetrics()
  assert.deepEqual(
    served.filter((name) => !page.includes(`| \`${name}\` |`)),
    [],
  )
})
