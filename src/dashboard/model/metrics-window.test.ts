import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { bucketsOf, createMetricsWindow, quantileMs, parseMetrics } from './metrics-window.ts'

test('MetricsWindow computes the increase of a counter over a minute, across process restarts', () => {
  const readings = createMetricsWindow(60_000)
  const values = [0, 100, 130, 20, 25]
  values.forEach((value, i) => readings.add(parseMetrics(`calls_total{m="a"} ${value}`), i * 20_000))
  // The first sample is older than a minute, but the increase of 100 after it still counts toward the window.
  assert.equal(readings.increase('calls_total'), 30 + 20 + 5)
  assert.equal(readings.seconds(), 60)
  assert.equal(
    readings.increase('calls_total', (labels) => labels.includes('"b"')),
    0,
  )
  assert.equal(readings.value('calls_total{m="a"}'), 25)
  assert.equal(createMetricsWindow(60_000).increase('calls_total'), null)
})

test('quantileMs recovers quantiles from the buckets of a histogram', () => {
  const meter = createMeterRegistry()
  const seconds = meter.histogram('seconds', 'Times.', [0.001, 0.01, 0.1])
  const readings = createMetricsWindow(60_000)
  seconds.observe(0.0005)
  readings.add(parseMetrics(meter.render()), 0)
  for (let i = 0; i < 98; i++) seconds.observe(0.005)
  for (let i = 0; i < 2; i++) seconds.observe(0.05)
  readings.add(parseMetrics(meter.render()), 1_000)
  const buckets = bucketsOf(readings.increaseByLabels('seconds_bucket'))
  assert.ok(Math.abs((quantileMs(buckets, 0.5) ?? 0) - 5.6) < 0.1, String(quantileMs(buckets, 0.5)))
  assert.ok(Math.abs((quantileMs(buckets, 0.99) ?? 0) - 55) < 0.1)
  assert.equal(quantileMs(bucketsOf([]), 0.5), null)
})
