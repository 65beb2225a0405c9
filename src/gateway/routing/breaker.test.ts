import assert from 'node:assert/strict'
import test from 'node:test'
import { Breaker } from './breaker.ts'
import { routeLimits } from './limits.ts'

test('a server gets a probe after the longest pause, however long it has been down', () => {
  const breaker = new Breaker()
  for (let i = 0; i < routeLimits.breakerFailuresMax.value; i++) breaker.failed(0)
  assert.ok(breaker.isOpen)
  for (let probe = 1; probe <= 20; probe++)
    assert.ok(breaker.admits(probe * routeLimits.breakerPauseMaxMs.value), `probe ${probe}`)
})
