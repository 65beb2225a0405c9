import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { controlMutants } from './control-mutants.ts'
import { stateSyncMutants } from './state-sync-mutants.ts'
import { mutants } from './mutants.ts'
import { headSwitchMutants } from './head-switch-mutants.ts'
import { snapshotMutants } from './snapshot-mutants.ts'
import { storeMutants } from './store-mutants.ts'

const root = join(import.meta.dirname, '..', '..', '..')

test("each mutant's search text occurs exactly once in its file", () => {
  const stale = [
    ...mutants,
    ...stateSyncMutants,
    ...controlMutants,
    ...headSwitchMutants,
    ...storeMutants,
    ...snapshotMutants,
  ].filter(({ file, find }) => readFileSync(join(root, file), 'utf8').split(find).length !== 2)
  assert.deepEqual(
    stale.map(({ name }) => name),
    [],
  )
})
