import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import test from 'node:test'
import { LONG_FILES, SLOW_UNIT_FILES } from '#test/tiers.ts'
import { allSuites } from './suites/table.ts'
import { filesOf, processGroups, TIERS } from './test-tiers.ts'

test('every test file in the repository runs exactly once across the tiers', () => {
  const scheduled = TIERS.flatMap((tier) => processGroups(filesOf(tier)).flat())
  const all = globSync('**/*.test.{ts,js,mjs}', { exclude: ['**/node_modules/**', 'crates/**'] })
  assert.deepEqual(scheduled.sort(), all.sort())
})

test('every file that test/tiers.ts lists exists', () => {
  assert.deepEqual(
    [...SLOW_UNIT_FILES, ...LONG_FILES].filter((file) => !existsSync(file)),
    [],
  )
})

test('every test file that CI does not run is in a suite', () => {
  const covered = new Set([...filesInCi(), ...allSuites().flatMap(({ args }) => args)])
  assert.deepEqual(
    TIERS.flatMap(filesOf).filter((file) => !covered.has(file)),
    [],
  )
})

test('every promise has an end-to-end test in CI', () => {
  const page = readFileSync('docs/internals/promises.md', 'utf8')
  const promises = page.match(/(?<=^\| )P\d+(?= \w)/gm) ?? []
  const inCi = filesInCi()
  assert.ok(promises.length >= 10)
  for (const promise of promises) {
    const file = new RegExp(`^\\| ${promise} \\| \`(test/e2e/.*?)\``, 'm').exec(page)?.[1] ?? 'no test'
    assert.ok(inCi.includes(file), `${promise} has ${file}, but needs a test that CI runs`)
    assert.doesNotMatch(readFileSync(file, 'utf8'), /FULL_SIZE_ONLY/, `CI must not skip a part of ${file}`)
  }
})

test('no unit test depends on a peer, on outside data or on privileges', () => {
  const skipsWithout = /^import .*\/support\/(needs|small-disk)\.ts'|^import .*\bFULL_SIZE_ONLY\b/m
  assert.deepEqual(
    filesOf('unit').filter((file) => skipsWithout.test(readFileSync(file, 'utf8'))),
    [],
  )
})

function filesInCi(): string[] {
  const script = readFileSync('.ci/run', 'utf8')
  return TIERS.filter((tier) => {
    const command = tier === 'unit' || tier === 'smoke' ? 'npm test' : `npm run test:${tier}`
    return new RegExp(`^step '.*${command}' `, 'm').test(script)
  }).flatMap(filesOf)
}
