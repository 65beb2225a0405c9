import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry, type MeterRegistry } from './meter-registry.ts'

const samples = (meter: MeterRegistry): readonly string[] => meter.render().trimEnd().split('\n')

test('a series is identified by its label values, not by the labels object', () => {
  const meter = createMeterRegistry()
  const counter = meter.counter('calls_total', 'Calls.', { method: ['eth_call', 'eth_getLogs'] })
  const reused = { method: 'eth_call' } as const
  counter.add(2, reused)
  counter.add(5, { method: 'eth_getLogs' })
  counter.add(3, reused)
  counter.add(4, { method: 'eth_call' })
  assert.deepEqual(samples(meter), [
    'calls_total{method="eth_call"} 9',
    'calls_total{method="eth_getLogs"} 5',
  ])
})

test('counters start at 0 for every label value, and gauges appear when they are first set', () => {
  const meter = createMeterRegistry()
  meter.counter('blocks_total', 'Blocks.')
  meter.counter('lookups_total', 'Lookups.', { outcome: ['hit', 'miss'] })
  const rank = meter.gauge('rank', 'Rank.')
  assert.deepEqual(samples(meter), [
    'blocks_total 0',
    'lookups_total{outcome="hit"} 0',
    'lookups_total{outcome="miss"} 0',
  ])
  rank.set(7)
  assert.equal(samples(meter).at(-1), 'rank 7')
})

test('a histogram bucket counts the observations at or below its bound', () => {
  const meter = createMeterRegistry()
  const duration = meter.histogram('call_seconds', 'Time.', [0.25, 1], { method: ['eth_call'] })
  for (const seconds of [0.125, 0.25, 0.5, 1, 2]) duration.observe(seconds, { method: 'eth_call' })
  assert.deepEqual(samples(meter), [
    'call_seconds_bucket{method="eth_call",le="0.25"} 2',
    'call_seconds_bucket{method="eth_call",le="1"} 4',
    'call_seconds_bucket{method="eth_call",le="+Inf"} 5',
    'call_seconds_sum{method="eth_call"} 3.875',
    'call_seconds_count{method="eth_call"} 5',
  ])
})

test('fractional counters add up to the same total in any order', () => {
  const totalOf = (values: readonly number[]): string => {
    const total = createMeterRegistry()
    const parts = values.map((value) => {
      const thread = createMeterRegistry()
      thread.counter('busy_seconds_total', 'Busy.').add(value)
      return thread.snapshot()
    })
    for (const part of parts) total.absorb(part)
    return total.render()
  }
  assert.equal(totalOf([0.1, 0.2, 0.3]), totalOf([0.3, 0.2, 0.1]))
})

test('an unbounded label trips an assertion', () => {
  const methods: readonly string[] = []
  const calls = createMeterRegistry().counter('calls_total', 'Calls.', { method: methods })
  assert.throws(() => {
    for (let i = 0; i < 10_000; i++) calls.add(1, { method: String(i) })
  }, /closed sets/)
})
