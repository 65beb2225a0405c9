import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { CallMetrics } from './call-metrics.ts'
import { originOfForward } from '#gateway/forward/origin.ts'

const REQUEST = { startMs: 0, endMs: 1 }

test('CallMetrics lists a method that keeps failing, until it succeeds or is no longer called', () => {
  const calls = new CallMetrics(createMeterRegistry())
  const json = '{"jsonrpc":"2.0","id":1,"error":{"code":-32002,"message":"request timed out"}}'
  for (const outcome of [{ json }, { retryLater: true }, { json }]) {
    assert.deepEqual(calls.failingMethods(1), [])
    calls.record('eth_getTransactionCount', outcome, REQUEST)
    calls.record('eth_call', {}, REQUEST)
  }
  assert.deepEqual([calls.failingMethods(1), calls.failingMethods(20_000)], [['eth_getTransactionCount'], []])
  calls.record('eth_getTransactionCount', {}, REQUEST)
  assert.deepEqual(calls.failingMethods(1), [])
})

test('a cached answer of a node that stands in for the replicas counts as served by the node', () => {
  const calls = new CallMetrics(createMeterRegistry())
  const origin = originOfForward('stand_in', { kind: 'result', json: '"0x"', isShared: true })
  calls.record('eth_call', { origin }, REQUEST)
  const { bySource, forwarded } = calls.recentReads(1)
  assert.deepEqual([bySource.node, forwarded[0]?.method], [1, 'eth_call'])
})
