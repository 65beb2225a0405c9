import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { PEER_NAMES, peersInstalledBy } from '#test/support/prerequisites.ts'
import { LONG_FILES, PARTLY_SKIPPED_FILES, SLOW_UNIT_FILES } from '#test/tiers.ts'
import { NIGHTS, stagesOf } from '#tools/nightly/stages.ts'
import { filesOf, processGroups, TIERS } from './tiers.ts'

test('every test file in the repository runs exactly once across the tiers', () => {
  const scheduled = TIERS.flatMap((tier) => processGroups(filesOf(tier)).flat())
  const all = globSync('**/*.test.{ts,js,mjs}', { exclude: ['**/node_modules/**', 'crates/**'] })
  assert.deepEqual(scheduled.sort(), all.sort())
})

test('every file that test/tiers.ts lists exists', () => {
  assert.deepEqual(
    [...SLOW_UNIT_FILES, ...PARTLY_SKIPPED_FILES, ...LONG_FILES].filter((file) => !existsSync(file)),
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

const WEEKLY_FILES = WEEK.flat().flatMap((one) => (one.startsWith('test.ts --full ') ? one.split(' ') : []))
const OTHER_FILES = TIERS.flatMap(filesOf).filter((one) => one !== 'tools/test/tiers.test.ts')

test('every test that needs --full runs within a week', () => {
  for (const file of OTHER_FILES)
    if (readFileSync(file, 'utf8').includes('FULL_SIZE_ONLY')) assert.ok(WEEKLY_FILES.includes(file), file)
})

test('each night runs its share of all faults', () => {
  for (const [day, commands] of WEEK.entries())
    assert.ok(commands.includes(`chaos.ts all --day ${day} --seed 1`))
})

test('no test is skipped in both jobs for a peer that a registry offers', () => {
  const script = readFileSync('.ci/run', 'utf8')
  const inCi = peersInstalledBy(/npm run setup:peers -- (.*) >/.exec(script)?.[1] ?? '')
  assert.ok(script.includes(`export DROVER_TEST_REQUIRE=${inCi.join()}\n`), 'CI must require its peers')
  const stage = stagesOf({ day: 0, seed: 1, isFull: false }).find(({ name }) => name === 'long')
  const atNight = peersInstalledBy(stage?.peers.join(' ') ?? '')
  const skipped = OTHER_FILES.flatMap((file) => {
    const installed = LONG_FILES.includes(file) || WEEKLY_FILES.includes(file) ? atNight : inCi
    return peersOf(file).flatMap((peer) => (installed.includes(peer) ? [] : `${file}: ${peer}`))
  })
  // No registry has reth, op-reth, Base's node, bor, or a BSC with Jenner.
  assert.deepEqual(
    skipped.filter((line) => !/: ((reth|op-reth|base|bor)-binary|bsc-jenner)$/.test(line)),
    [],
  )
  assert.deepEqual(peersOf('test/e2e/snapshot/storage.test.ts'), ['s3'])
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
  const skipsWithout = /^import .*\/support\/small-disk\.ts'|^import .*\b(FULL_SIZE_ONLY|needs)\b/m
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

/** Lists the peers that a test file passes to `needs`, itself or in a helper that it imports. */
function peersOf(file: string): string[] {
  const source = readFileSync(file, 'utf8')
  const helpers = Array.from(
    source.matchAll(/^(?:import .*|\}) from '(\.|#test)\/(.*)'/gm),
    ([, base, path = '']) => readFileSync(join(base === '.' ? dirname(file) : 'test', path), 'utf8'),
  )
  const calls = [source, ...helpers].join('').match(/\bneeds\([^)]*\)/g) ?? []
  return PEER_NAMES.filter((name) => calls.some((call) => call.includes(`'${name}'`)))
}
