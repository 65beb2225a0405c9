import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { lineOf, runSuites, verdictsOf } from './suites.ts'

const quiet = { print: () => {}, assertSameCode: () => {} }

test('runSuites reruns only the suites that have not passed, and keeps their earlier failures', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-suites-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const fixed = join(dir, 'fixed')
  const suites = {
    good: ['-e', 'console.log("3 passed\\n{}")'],
    bad: ['-e', 'console.error("why"); process.exit(fs.existsSync(process.argv[1]) ? 0 : 1)', fixed],
    lacking: ['-e', 'console.log("chaos lacking: not run, no geth"); process.exitCode = 3'],
  }
  const lines = (): string[] =>
    [...Object.keys(suites), 'new'].map((name) =>
      lineOf(name, verdictsOf(dir, name)).replace(/ \(\d+ s\)/, ''),
    )
  await runSuites(suites, dir, quiet)
  assert.deepEqual(lines(), [
    'good: held: 3 passed',
    'bad: FAILED: why',
    'lacking: not run: chaos lacking: not run, no geth',
    'new: pending',
  ])
  writeFileSync(fixed, '')
  await runSuites(suites, dir, quiet)
  assert.equal(lines()[1], 'bad: held after 1 failed run: why')
  assert.deepEqual(
    Object.keys(suites).map((name) => verdictsOf(dir, name).length),
    [1, 2, 2],
  )
  const changed = { ...quiet, assertSameCode: () => assert.fail('changed') }
  await assert.rejects(runSuites({ new: suites.good }, dir, changed), /changed/)
  assert.equal(lines()[3], 'new: pending')
  assert.equal(readFileSync(join(dir, 'bad.1.log'), 'utf8'), 'why\n')
})
