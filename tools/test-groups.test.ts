import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { allTestFiles, closingLines } from './test-groups.ts'

test('each test file runs exactly once, and none with real processes has a low priority', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-groups-'))
  const { inRealTime, inVirtualTime } = allTestFiles(dir.path)
  const imported = (group: string): string[] =>
    (readFileSync(group, 'utf8').match(/file:[^"]*/g) ?? []).map((url) => fileURLToPath(url))
  const beside = inVirtualTime.flatMap((file) => (file.endsWith('.mjs') ? imported(file) : file))
  const sorted = (files: readonly string[]): string[] => files.map((file) => resolve(file)).sort()
  const all = globSync('**/*.test.ts', { exclude: ['node_modules/**'] })
  assert.deepEqual(sorted([...inRealTime, ...beside]), sorted(all))
  assert.deepEqual(
    beside.filter((file) => file.includes('.e2e.')),
    [],
  )
})

test('the closing lines have the failures and the counts of all runs', () => {
  const tap = '# FAILED one (a.ts:1)\n#   Error: why\n1..4\n# pass 2\n# fail 1\n# cancelled 1\n# skipped 0\n'
  const spec = 'ℹ pass 5\nℹ fail 0\nℹ cancelled 0\nℹ skipped 3\n'
  assert.equal(
    closingLines([tap, spec]),
    '# FAILED one (a.ts:1)\n#   Error: why\n7 passed, 2 failed, 3 skipped',
  )
})
