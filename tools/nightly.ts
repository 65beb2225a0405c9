/**
 * `npm run test:nightly -- [STAGE…] [flags]`: runs what CI leaves out, and ends with a line for each stage
 * (docs/internals/testing.md#the-nightly-job). The exit code is 1 if a stage has failed.
 *   --day N   takes another day's share of the tests that rotate
 *   --full    runs all of them, and at full size
 *   --list    prints the commands instead of running them
 */
import { HAS_DEFAULT_DATA } from './lib/find-test-data.ts'
import { spawnSync } from 'node:child_process'
import { type Need, needs, peersInstalledBy } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag, readNamesAndFlags } from './lib/flags.ts'
import { type Stage, stagesOf } from './nightly/stages.ts'

const { names, flags } = readNamesAndFlags('test:nightly', {
  day: { type: 'string' },
  full: { type: 'boolean' },
  list: { type: 'boolean' },
})
const day = integerFlag(flags, 'day', Math.floor(Date.now() / 86_400_000), 0)
const lacks = (need: Need): boolean => needs(need).skip !== undefined
const all = stagesOf({ day, seed: Date.now(), isFull: flags.full === true, lacks })
const known = all.map(({ name }) => name)
for (const name of names)
  if (!known.includes(name)) exitWithError('test:nightly', `expected one of ${known.join(', ')}, got ${name}`)
const stages = all.filter(({ name }) => names.length === 0 || names.includes(name))

// As in .ci/run, a test must fail, not skip, if it lacks a peer or data that this job has provided.
const required = peersInstalledBy(all.flatMap(({ peers }) => peers).join(' '))
if (HAS_DEFAULT_DATA) required.push('data')
process.env['DROVER_TEST_REQUIRE'] ??= required.join()

if (flags.list) {
  for (const { name, commands } of stages)
    for (const command of commands) console.log(`${name}: node tools/${command}`)
} else {
  const lines = stages.map(runStage)
  console.log(`\n=== day ${day}\n${lines.join('\n')}`)
}

/** Runs all commands of a stage, also after a failure, and returns its lines. Its time excludes the set-up. */
function runStage({ name, peers, commands, skipped = [] }: Stage): string {
  const failed = peers.map((each) => `setup-peers.ts ${each}`.trim()).filter(fails)
  const startMs = performance.now()
  failed.push(...commands.filter(fails))
  const minutes = ((performance.now() - startMs) / 60_000).toFixed(1)
  if (failed.length > 0) process.exitCode = 1

  return [
    `${name}: ${failed.length === 0 ? 'passed' : 'FAILED'} in ${minutes} min`,
    ...failed.map((one) => `  node tools/${one}`),
    ...skipped.map((one) => `  skipped for lack of its node or data: node tools/${one}`),
  ].join('\n')
}

function fails(command: string): boolean {
  console.log(`\n=== node tools/${command}`)
  return spawnSync(process.execPath, `tools/${command}`.split(' '), { stdio: 'inherit' }).status !== 0
}
