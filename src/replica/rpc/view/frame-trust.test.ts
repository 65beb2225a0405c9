import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { emptiedWhenStale } from './frame-trust.ts'
import { createResultCache } from './result-cache.ts'

test('the result cache is cleared when the fork schedule changes', () => {
  const board = createBoard(new SharedArrayBuffer(BOARD_BYTES))
  const cacheAt = emptiedWhenStale(createResultCache(10_000, createMeterRegistry()), board)
  const fee = (now: number) =>
    cacheAt({ sequence: 1, machine: () => undefined }).get('fee', () => Uint8Array.of(now))?.[0]
  assert.deepEqual([fee(1), fee(2)], [1, 1])
  board.raiseForksRevision()
  assert.deepEqual([fee(2), fee(3)], [2, 2])
})
