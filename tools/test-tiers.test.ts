import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import test from 'node:test'
import { LONG_FILES, SLOW_UNIT_FILES } from '#test/tiers.ts'
import { NIGHTS, stagesOf } from './nightly/stages.ts'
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

const WEEK = Array.from({ length: NIGHTS }, (_, day) =>
  stagesOf({ day, seed: 1, isFull: false }).flatMap(({ commands }) => commands),
)

test('every test file belongs to CI or to the nightly job', () => {
  for (const commands of WEEK) {
    const tiers = TIERS.filter((tier) => commands.some((one) => one.startsWith(`test.ts --tier ${tier} `)))
    assert.deepEqual([...filesInCi(), ...tiers.flatMap(filesOf)].sort(), TIERS.flatMap(filesOf).sort())
  }
})

test('every chaos scenario, and every test that needs --full, runs within a week', () => {
  const words = (prefix: string) =>
    WEEK.flat().flatMap((one) => (one.startsWith(prefix) ? one.split(' ') : []))
  const [scenarios, fullSize] = [words('chaos.ts '), words('test.ts --full ')]
  for (const file of globSync('*.chaos.ts', { cwd: 'test/chaos' }))
    assert.ok(scenarios.includes(file.replace('.chaos.ts', '')), file)
  for (const file of TIERS.flatMap(filesOf).filter((one) => one !== 'tools/test-tiers.test.ts'))
    assert.equal(fullSize.includes(file), readFileSync(file, 'utf8').includes('FULL_SIZE_ONLY'), file)
})

test('package.json has at most 20 scripts', () => {
  assert.ok(Object.keys(JSON.parse(readFileSync('package.json', 'utf8')).scripts).length <= 20)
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
