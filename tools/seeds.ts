/**
 * `node tools/seeds.ts [--minutes N]`: runs new seeds of every simulation scenario, each for its share of the time.
 * The exit code is 1 if a seed fails.
 */
import { spawnSync } from 'node:child_process'
import { availableParallelism } from 'node:os'
import { RHYTHMS } from '#sim/client/rhythm.ts'
import { SLOW_SCENARIOS } from '#test/sim/runner/run-many.ts'
import { numberFlag, readFlags } from './lib/flags.ts'

const RHYTHM_SCENARIOS = ['all', 'unknown-forks', 'gaps', 'hosts']
/** The weight of each scenario, which may be followed by further flags. */
const WEIGHTS = Object.entries({
  all: 8,
  ...Object.fromEntries(SLOW_SCENARIOS.map((name) => [name, 1])),
  ...Object.fromEntries(
    Object.keys(RHYTHMS).flatMap((name) =>
      RHYTHM_SCENARIOS.map((scenario) => [`${scenario} --rhythm=${name}`, 0.5]),
    ),
  ),
  control: 2,
  'head-switch-gateways': 2,
  'head-switch-restarts': 2,
  'head-switch-replacements': 1,
  'head-switch-machines': 1,
  'head-switch-authority': 1,
})

const minutes = numberFlag(readFlags('seeds', { minutes: { type: 'string' } }), 'minutes', 30)
const total = WEIGHTS.reduce((sum, [, weight]) => sum + weight, 0)
const failed: string[] = []
for (const [scenario, weight] of WEIGHTS) {
  console.log(`\n${scenario}`)
  const seconds = (60 * minutes * weight) / total
  const flags = [
    '--scenario',
    ...scenario.split(' '),
    `--seconds=${seconds}`,
    `--jobs=${availableParallelism()}`,
  ]
  const { status } = spawnSync(process.execPath, ['tools/sim.ts', ...flags], { stdio: 'inherit' })
  if (status !== 0) failed.push(scenario)
}
console.log(failed.length === 0 ? 'all scenarios passed' : `failed: ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
