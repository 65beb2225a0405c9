import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import test from 'node:test'
import { BENCHMARKS } from './benchmarks.ts'
import { stagesOf } from './stages.ts'

const NAMES = globSync('test/bench/*.bench.ts')
  .map((file) => basename(file, '.bench.ts'))
  .sort()

function benchmarkStage(lacks: (need: string) => boolean) {
  const stage = stagesOf({ day: 0, seed: 1, isFull: false, lacks }).find(({ name }) => name === 'benchmarks')
  assert.ok(stage)
  return stage
}

test('each night runs every benchmark', () => {
  const { commands, skipped } = benchmarkStage(() => false)
  const run = new Set(commands.map((command) => /^bench\.ts (\S+) --quick/.exec(command)?.[1]))

  assert.deepEqual([...run], NAMES)
  assert.deepEqual(skipped, [])
})

test('a benchmark whose node or data is missing is named as skipped', () => {
  const { commands, skipped } = benchmarkStage((need) => need === 'reth-binary')

  assert.deepEqual(skipped, ['bench.ts reth --quick --rounds 1'])
  assert.ok(!commands.some((command) => command.startsWith('bench.ts reth ')))
})

test('the smallest forms use only flags that their benchmarks have', () => {
  for (const [name, forms] of Object.entries(BENCHMARKS)) {
    const known = /^ {2}flags: \[.*/m.exec(readFileSync(`test/bench/${name}.bench.ts`, 'utf8'))?.[0] ?? ''
    for (const flag of forms.flatMap(({ flags }) => flags.match(/(?<=--)\S+/g) ?? []))
      assert.ok(known.includes(`'${flag}'`), `${name} has no --${flag}`)
  }
})
