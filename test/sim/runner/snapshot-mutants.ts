/** Deliberate bugs in creating snapshots and rebasing onto them (docs/decisions/0030). */
import type { TestedMutant } from './mutants.ts'

const SWEEP = {
  file: 'src/store/chunks/sweep.ts',
  test: ['test/e2e/snapshot/chunks.test.ts', 'equals a flat store'],
} as const

export const snapshotMutants: readonly TestedMutant[] = [
  {
    ...SWEEP,
    name: 'snapshot: a row that differs from the snapshot is swept',
    find: ' && equalBytes(below, row.value)',
    replace: '',
  },
  {
    ...SWEEP,
    name: 'snapshot: a row that undo needs is swept',
    find: "valueBefore(tx, 'history', historyKey(key, 0), finalized) === undefined",
    replace: 'true',
  },
  {
    ...SWEEP,
    name: 'snapshot: the next base may be older than the sweep',
    find: 'Math.max(sweptAt, finalized.number)',
    replace: 'marker.sweptAt',
  },
  {
    name: 'snapshot: keys that later blocks delete are omitted',
    file: 'src/snapshot/create/read-state.ts',
    find: 'while (!hasPartialState && ',
    replace: 'while (hasPartialState && ',
    test: ['test/e2e/snapshot/take.test.ts', 'between its reads'],
  },
]
