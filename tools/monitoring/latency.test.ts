/** Checks the accuracy of latency quantiles, from the declared histograms through a report to the dashboard. */
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { addSample, countersOf, loadOf, quantileMs } from '#cluster/status/model/traffic.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { declareCallMetrics } from '#replica/rpc/call/call-metrics.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { createMeterRegistry, type MeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { declaredMetrics } from './metrics.ts'
import { CallMetrics } from '#gateway/request/call-metrics.ts'

const ERROR_MAX = 0.25
const SECONDS_MIN = 11e-6
/** Requests that hit the default timeout of 30 s end just after it. */
const SECONDS_MAX = 31
const REPLICA_SERIES_MAX = 5_000

type Observe = (seconds: number) => void

const HISTOGRAMS: Readonly<Record<string, (meter: MeterRegistry) => Observe>> = {
  drover_gateway_call_duration_seconds: observeGatewayCalls,
  drover_gateway_head_switch_duration_seconds: (meter) =>
    observer(createGatewayMetrics(meter).headSwitchDuration),
  drover_gateway_request_duration_seconds: (meter) => observer(createGatewayMetrics(meter).requestDuration),
  drover_master_block_execution_duration_seconds: (meter) =>
    observer(createMasterMetrics(meter).blockExecutionDuration),
  drover_replica_call_duration_seconds: observeCalls,
  drover_replica_commit_duration_seconds: (meter) => observer(createApplierMetrics(meter).commitDuration),
}

function observer(histogram: { observe(seconds: number): void }): Observe {
  return (seconds) => histogram.observe(seconds)
}

function observeCalls(meter: MeterRegistry): Observe {
  const metrics = declareCallMetrics(meter)
  return (seconds) => metrics.count('eth_call', seconds, undefined)
}

function observeGatewayCalls(meter: MeterRegistry): Observe {
  const metrics = new CallMetrics(meter)
  let calls = 0
  return (seconds) =>
    metrics.record(
      'eth_call',
      { origin: { source: calls++ % 2 ? 'cache' : 'replica' } },
      { startMs: 0, endMs: 1_000 * seconds },
    )
}

/** Log-uniform latencies, in clusters of equal values: those are the worst case for interpolation. */
const latencies = fc
  .array(fc.tuple(fc.noBias(fc.integer({ min: 0, max: 10_000 })), fc.integer({ min: 1, max: 200 })), {
    minLength: 1,
    maxLength: 5,
  })
  .map((clusters) =>
    clusters.flatMap(([step, count]) =>
      Array<number>(count).fill(SECONDS_MIN * (SECONDS_MAX / SECONDS_MIN) ** (step / 10_000)),
    ),
  )

function assertClose(estimateMs: number | null | undefined, samples: readonly number[], q: number): void {
  const trueMs = 1_000 * (samples.toSorted((a, b) => a - b)[Math.ceil(samples.length * q) - 1] as number)
  const error = Math.abs((estimateMs ?? 0) / trueMs - 1)
  assert.ok(error <= ERROR_MAX, `p${q * 100} is ${trueMs} ms, but was estimated as ${estimateMs} ms`)
}

test('the latency tests cover every declared histogram', () => {
  const declared = declaredMetrics().flatMap(({ name, kind }) => (kind === 'histogram' ? name : []))
  assert.deepEqual(Object.keys(HISTOGRAMS), declared)
})

for (const [name, declare] of Object.entries(HISTOGRAMS))
  test(`quantileMs estimates p50 and p99 of ${name} within 25 %`, async () => {
    await fc.assert(
      fc.property(latencies, (samples) => {
        const meter = createMeterRegistry()
        samples.forEach(declare(meter))
        const { buckets = [], series = [] } = meter.snapshot().find((metric) => metric.name === name) ?? {}
        const counts = [...buckets, Infinity].map((_, i) =>
          series.reduce((sum, one) => sum + (one.counts[i] ?? 0), 0),
        )
        for (const q of [0.5, 0.99]) assertClose(quantileMs(buckets, counts, q), samples, q)
      }),
    )
  })

test('loadOf shows gateway and per-method latency within 25 %', async () => {
  await fc.assert(
    fc.property(latencies, async (samples) => {
      const gateway = createMeterRegistry()
      samples.forEach(observer(createGatewayMetrics(gateway).requestDuration))
      samples.forEach(observeGatewayCalls(gateway))
      const load = loadOf([
        addSample(addSample([], countersOf([]), 0), countersOf(gateway.snapshot()), 1_000),
      ])
      for (const shown of [load, load.methods.find(({ method }) => method === 'eth_call')]) {
        assertClose(shown?.p50Ms, samples, 0.5)
        assertClose(shown?.p99Ms, samples, 0.99)
      }
    }),
    { numRuns: 25 },
  )
})

test('a replica has a bounded number of series, whichever methods are called', () => {
  const meter = createMeterRegistry()
  const metrics = declareCallMetrics(meter)
  const invented = Array.from({ length: 2_000 }, (_, i) => `invented_${i}`)
  for (const method of [...Object.keys(METHODS), ...invented]) metrics.count(method, 0.001, undefined)
  const series = meter.render().split('\n').length
  assert.ok(series <= REPLICA_SERIES_MAX, `${series} series`)
})
