import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import test from 'node:test'
import type { FaultTable } from './chaos.ts'
import { SCENARIOS, tablesOfDay } from './scenarios.ts'

const rowsOf = (tables: readonly FaultTable[]): string[] =>
  tables.flatMap(({ name, faults }) => faults.map((fault) => `${name}/${fault}`)).sort()
const ROWS = rowsOf(Object.values(SCENARIOS).flat())

test('each chaos file is a scenario', () => {
  const files = globSync('**/*.chaos.ts', { cwd: import.meta.dirname })
  assert.deepEqual(
    files.sort(),
    Object.keys(SCENARIOS)
      .map((name) => `${name}.chaos.ts`)
      .sort(),
  )
})

test('each fault has a name of its own that can be given on the command line', () => {
  assert.equal(new Set(ROWS).size, ROWS.length)
  for (const row of ROWS) assert.match(row, /^[\w-]+\/[\w-]+$/)
})

test('each fault runs once in any seven days', () => {
  for (const first of [0, 20_821])
    assert.deepEqual(rowsOf(Array.from({ length: 7 }, (_, i) => tablesOfDay(first + i)).flat()), ROWS)
})
