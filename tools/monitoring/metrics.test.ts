import assert from 'node:assert/strict'
import test from 'node:test'
import { declaredMetrics, unknownNames } from './metrics.ts'

const metrics = declaredMetrics()

test('unknownNames reports undeclared metrics, labels and label values', () => {
  const right = [
    'rate(drover_gateway_requests_total{outcome!="served", instance="g"}[5m]) > 0',
    'drover_replica_condition{code=~"replica/behind|chain/stalled"} == 1',
    'histogram_quantile(0.5, drover_gateway_request_duration_seconds_bucket)',
  ]
  assert.deepEqual(unknownNames(right.join(' or '), metrics), [])
  const wrong: readonly (readonly [string, string])[] = [
    ['drover_gateway_heads', 'there is no metric drover_gateway_heads'],
    ['drover_gateway_request_duration_seconds', 'there is no metric drover_gateway_request_duration_seconds'],
    ['drover_gateway_head_block{outcome="x"}', 'drover_gateway_head_block has no label outcome'],
    ['drover_gateway_requests_total{outcome="lost"}', 'drover_gateway_requests_total has no outcome "lost"'],
    [
      'drover_master_condition{code=~"feed/unreachable|replica/behind"}',
      'drover_master_condition has no code "replica/behind"',
    ],
  ]
  for (const [expression, reason] of wrong) assert.deepEqual(unknownNames(expression, metrics), [reason])
})

test('metric names and help texts follow the Prometheus conventions', () => {
  for (const { name, kind, help } of metrics) {
    assert.match(name, /^drover(_[a-z][a-z\d]*)+$/)
    assert.equal(name.endsWith('_total'), kind === 'counter', `${name}: only counters end in _total`)
    assert.equal(
      name.endsWith('_duration_seconds'),
      kind === 'histogram',
      `${name}: histograms measure durations`,
    )
    assert.match(help, /^[A-Z].*\.$/, `${name}: the help text is capitalised and ends with a full stop`)
  }
})
