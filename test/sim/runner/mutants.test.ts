import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { transform } from 'esbuild'
import { simulate } from '#test/sim/simulate.ts'
import { controlMutants } from './control-mutants.ts'
import { forkMutants } from './fork-mutants.ts'
import { stateSyncMutants } from './state-sync-mutants.ts'
import { mutants } from './mutants.ts'
import { headSwitchMutants } from './head-switch-mutants.ts'
import { snapshotMutants } from './snapshot-mutants.ts'
import { storeMutants } from './store-mutants.ts'
import { followNodeMutants } from './follow-node-mutants.ts'
import { statusMutants } from './status-mutants.ts'
import { powerMutants } from './power-mutants.ts'

const root = join(import.meta.dirname, '..', '..', '..')
const all = [
  ...mutants,
  ...stateSyncMutants,
  ...controlMutants,
  ...headSwitchMutants,
  ...followNodeMutants,
  ...powerMutants,
  ...storeMutants,
  ...snapshotMutants,
  ...forkMutants,
  ...statusMutants,
]
const read = (file: string): string => readFileSync(join(root, file), 'utf8')

test("each mutant's search text occurs exactly once in its file", () => {
  const stale = all.filter(({ file, find }) => read(file).split(find).length !== 2)
  assert.deepEqual(
    stale.map(({ name }) => name),
    [],
  )
})

test('each mutated file parses', async () => {
  const broken: string[] = []
  for (const { name, file, find, replace } of all) {
    const mutated = read(file).replace(find, () => replace)
    await transform(mutated, { loader: 'ts' }).catch((error: Error) =>
      broken.push(`${name}: ${error.message}`),
    )
  }
  assert.deepEqual(broken, [])
})

test("each tested mutant's test name fragment occurs in its test file", () => {
  const stale = all.filter((mutant) => 'test' in mutant && !read(mutant.test[0]).includes(mutant.test[1]))
  assert.deepEqual(
    stale.map(({ name }) => name),
    [],
  )
})

test('the simulation catches a mutant and reports the seed that found it', async () => {
  const output = await simulate('--mutants', '--only', 'an undone slot keeps its value')
  assert.match(output, /^caught {4}an undone slot keeps its value: \w+ on seed \d+ of reorgs/m)
})
