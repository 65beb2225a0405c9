import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createMemoryBudget } from './memory-budget.ts'

test('a budget is a share of the lowest limit, divided among those that share that limit', () => {
  const retainedOf = (heapBytes: number, sharers: number): number => {
    const uses = [
      { source: 'system', usedBytes: 0, limitBytes: 16_000 },
      { source: 'option', usedBytes: 0, limitBytes: 8_000 },
      { source: 'heap', usedBytes: 0, limitBytes: heapBytes },
    ] as const
    return createMemoryBudget(uses, { isLowOnMemory: () => false }, () => sharers).retainedBytesMax
  }
  assert.deepEqual([retainedOf(8_000, 1), retainedOf(8_000, 4), retainedOf(2_000, 1)], [2_000, 500, 1_000])
})

test('buffers may fill the budget, but only their floor while memory is low', () => {
  const exceeded = (isLow: boolean): boolean[] => {
    const uses = [{ source: 'cgroup v2', usedBytes: 0, limitBytes: 4_000 }] as const
    const { isExceeded } = createMemoryBudget(uses, { isLowOnMemory: () => isLow }, () => 1)
    return [100, 101, 1_000, 1_001].map((bytes) => isExceeded(bytes, 100))
  }
  assert.deepEqual(exceeded(false), [false, false, false, true])
  assert.deepEqual(exceeded(true), [false, true, true, true])
})

test('a floor never exceeds the budget of a small process, and threads get only their part while memory is low', () => {
  const limitOf = (limitBytes: number, sharers: number, isLow: boolean): number => {
    const uses = [{ source: 'cgroup v2', usedBytes: 0, limitBytes }] as const
    const { isExceeded } = createMemoryBudget(uses, { isLowOnMemory: () => isLow }, () => sharers)
    return Array.from({ length: limitBytes }).findIndex((_, bytes) => isExceeded(bytes + 1, 100))
  }
  assert.deepEqual([limitOf(200, 1, false), limitOf(200, 1, true)], [50, 50])
  assert.deepEqual([limitOf(800, 8, false), limitOf(800, 8, true)], [100, 25])
})
