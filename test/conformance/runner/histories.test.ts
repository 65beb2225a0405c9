import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { judgeHistories } from './histories.ts'

test('the linearizability checker agrees with every verdict of porcupine', needs('porcupine'), () => {
  const verdicts = [...judgeHistories(testData('porcupine'))]
  assert.ok(verdicts.length >= 72)
  assert.deepEqual(
    verdicts.filter(([, { kind }]) => kind !== 'passed'),
    [],
  )
})

test('twelve concurrent appends are accepted in any order, and a wrong expected verdict fails', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-histories-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const line = (process: number, type: string, [f, value]: string[]): string =>
    `{:process ${process}, :type :${type}, :f :${f}, :key "0", :value "${value}"}\n`
  const appends = ['invoke', 'ok'].flatMap((type) =>
    'abcdefghijkl'.split('').map((value, i) => line(i, type, ['append', value])),
  )
  for (const [file, read] of Object.entries({ whole: 'lkjihgfedcba', short: 'lkjihgfedcb', wrong: 'a' }))
    writeFileSync(
      join(dir, file),
      [...appends, line(0, 'invoke', ['get', '']), line(0, 'ok', ['get', read])].join(''),
    )
  writeFileSync(
    join(dir, 'verdicts.json'),
    JSON.stringify({ whole: true, short: false, wrong: true, missing: true }),
  )
  assert.deepEqual(
    [...judgeHistories(dir)].map(([, { kind }]) => kind),
    ['passed', 'passed', 'failed', 'skipped'],
  )
})
