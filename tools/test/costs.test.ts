import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { type Costs, readCosts, recordCosts } from './costs.ts'

const costs = (byFile: Record<string, number>): Costs =>
  new Map(Object.entries(byFile).map(([file, seconds]) => [file, { seconds, cpuSeconds: 2 * seconds }]))

test('recordCosts updates the measured files, keeps the others, and drops fast and deleted ones', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-costs-'))
  const path = join(dir.path, 'costs.tsv')
  recordCosts(costs({ src: 5, test: 6, tools: 7, deleted: 8 }), path)
  recordCosts(costs({ test: 9, tools: 0.1 }), path)
  assert.deepEqual(readCosts(path), costs({ src: 5, test: 9 }))
})
