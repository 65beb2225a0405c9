import assert from 'node:assert/strict'
import test from 'node:test'
import type { MemoryUse } from '#base/io/memory.ts'
import { catchUpBudget } from './memory-budget.ts'

const MB = 1_000_000
const budgetWith = (...uses: readonly Omit<MemoryUse, 'source'>[]): number[] => {
  const read = () => uses.map((use) => ({ ...use, source: 'cgroup v2' as const }))
  const { batchBytesMax, aheadBytesMax } = catchUpBudget({ read })
  return [batchBytesMax, aheadBytesMax].map((bytes) => bytes / MB)
}

test('catchUpBudget uses 30 % of free memory, two thirds of it for the batch, within fixed bounds', () => {
  // 15 % of a memory limit is held in reserve.
  assert.deepEqual(budgetWith({ limitBytes: 1_000 * MB, usedBytes: 350 * MB }), [100, 50])
  assert.deepEqual(budgetWith({ limitBytes: 512 * MB, usedBytes: 511 * MB }), [32, 16])
  assert.deepEqual(budgetWith({ limitBytes: 64_000 * MB, usedBytes: 0 }), [192, 256])
  const tight = { limitBytes: 1_000 * MB, usedBytes: 350 * MB }
  assert.deepEqual(budgetWith({ limitBytes: 64_000 * MB, usedBytes: 0 }, tight), [100, 50])
  assert.deepEqual(catchUpBudget(undefined), { batchBytesMax: 192 * MB, aheadBytesMax: 256 * MB })
})
