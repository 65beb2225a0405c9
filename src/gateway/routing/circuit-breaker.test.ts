import assert from 'node:assert/strict'
import test from 'node:test'
import { BACKOFF_MAX_MS, CircuitBreaker } from './circuit-breaker.ts'
import { routingLimits } from './limits.ts'

test('CircuitBreaker allows a probe after the maximum pause, however long the server has been down', () => {
  const breaker = new CircuitBreaker()
  for (let i = 0; i < routingLimits.breakerFailuresMax.value; i++) breaker.failed(0)
  assert.ok(breaker.isOpen)
  for (let probe = 1; probe <= 20; probe++)
    assert.ok(breaker.admits(probe * BACKOFF_MAX_MS), `probe ${probe}`)
})
