/**
 * `npm run sim`: runs the production roles in simulated worlds, one world per seed (docs/internals/simulation.md).
 *   --seeds N [--from S]   runs N seeds; for a failed one it prints the end of the trace and the command that replays it
 *                          without --from it starts at a new seed, and prints it
 *   --seconds T            starts no further seed after T seconds
 *   --jobs J               runs J seeds in parallel, each in its own process
 *   --scenario all         rotates through the scenarios; a long run prints its progress and the command that continues it
 *   --scenario control     the control store instead of the cluster (docs/internals/control-store.md)
 *   --scenario head-switch only the read leases of a gateway group (docs/internals/routing.md#gateway-groups)
 *   --scenario history     only the sealed state history of three replicas (src/replica/history/README.md)
 *   --scenario zones       three zones, with --round-trip-ms, --loss-percent and --reads-per-second
 *   --scenario hosts       the same cluster through one outage, with --fault and --round-trip-ms
 *   --rhythm base|bsc      a block every 200 or 450 ms, and one timestamp for all blocks of a second
 *   --seed S               runs one seed and prints its full trace
 *   --notable              runs the seeds that once found a bug (sim/notable-seeds.json)
 *   gossip …               simulates thousands of gossip nodes instead (tools/gossip/command.ts)
 */
import { type RhythmName, RHYTHMS } from '#sim/client/rhythm.ts'
import { STATUS_FAULTS } from '#sim/fault/status-faults.ts'
import { SCENARIOS, type ScenarioName } from '#sim/fault/probabilities.ts'
import notable from '#sim/notable-seeds.json' with { type: 'json' }
import { defaultOptions, type ScenarioOptions } from '#sim/scenario/options.ts'
import type { SeedRun } from '#sim/scenario/run-seed.ts'
import { readFlags, exitWithError, integerFlag, numberFlag } from './lib/flags.ts'

if (process.argv[2] === 'gossip') {
  const { runGossip } = await import('./gossip/command.ts')
  runGossip(process.argv.slice(3))
  process.exit()
}

const values = readFlags('sim', {
  seeds: { type: 'string' },
  seconds: { type: 'string' },
  from: { type: 'string' },
  seed: { type: 'string' },
  jobs: { type: 'string', default: '1' },
  'until-failure': { type: 'boolean', default: false },
  notable: { type: 'boolean', default: false },
  scenario: { type: 'string', default: defaultOptions.scenario },
  masters: { type: 'string' },
  'block-ms': { type: 'string' },
  rhythm: { type: 'string' },
  'round-trip-ms': { type: 'string' },
  'loss-percent': { type: 'string' },
  'reads-per-second': { type: 'string' },
  fault: { type: 'string' },
  replicas: { type: 'string' },
  users: { type: 'string', default: String(defaultOptions.users) },
  'faults-ms': { type: 'string', default: String(defaultOptions.faultsMs) },
})

const isAll = values.scenario === 'all'
const isComponent = /^(control|head-switch|history)/.test(values.scenario)
const options: ScenarioOptions = {
  scenario: isAll || isComponent ? 'mixed' : scenarioOf(values.scenario),
  masters: values.masters === undefined ? undefined : integerFlag(values, 'masters', 1),
  blockMs: values['block-ms'] === undefined ? undefined : integerFlag(values, 'block-ms', 1),
  rhythm: values.rhythm === undefined ? undefined : rhythmOf(values.rhythm),
  replicas: values.replicas === undefined ? undefined : integerFlag(values, 'replicas', 1),
  roundTripMs: values['round-trip-ms'] === undefined ? undefined : integerFlag(values, 'round-trip-ms', 0, 0),
  lossPercent: values['loss-percent'] === undefined ? undefined : integerFlag(values, 'loss-percent', 0, 0),
  readsPerSecond:
    values['reads-per-second'] === undefined ? undefined : integerFlag(values, 'reads-per-second', 1),
  fault: values.fault,
  users: integerFlag(values, 'users', defaultOptions.users, 0),
  faultsMs: integerFlag(values, 'faults-ms', defaultOptions.faultsMs, 0),
}
if (values.fault !== undefined && !Object.hasOwn(STATUS_FAULTS, values.fault))
  exitWithError(
    'sim',
    `--fault: expected one of ${Object.keys(STATUS_FAULTS).join(', ')}, got ${values.fault}`,
  )
// `head-switch-search` numbers its searches from 1.
const isFixed = values.notable || values.seed !== undefined || values.scenario === 'head-switch-search'
const from = integerFlag(values, 'from', isFixed ? 1 : Date.now(), 0)
const jobs = integerFlag(values, 'jobs', 1)
const seconds = numberFlag(values, 'seconds', Infinity)
const seeds = integerFlag(values, 'seeds', seconds === Infinity ? 100 : 1_000_000)

// These imports load all roles, which takes a second, so invalid flags are reported first.
const { runWorlds, runWorldsInParallel } = await import('#test/sim/runner/run-worlds.ts')
const { createRunOne } = await import('#test/sim/runner/in-process.ts')
const { runMany } = await import('#test/sim/runner/run-many.ts')
const { describeReads } = await import('#sim/scenario/zones.ts')
const { describeOutage } = await import('#sim/scenario/hosts.ts')

if (!isFixed && values.from === undefined) console.log(`starting at seed ${from}; repeat with --from ${from}`)

let isClean: boolean
if (values.notable) isClean = await runNotable()
else if (isComponent && jobs > 1 && values.seed === undefined)
  isClean = await runWorldsInParallel(values.scenario, { from, seeds, seconds, jobs })
else if (isComponent)
  isClean = await runWorlds(
    values.scenario,
    values.seed === undefined
      ? { from, seeds, seconds, verbosity: 'short' }
      : { from: integerFlag(values, 'seed', 0, 0), seeds: 1, verbosity: 'full' },
  )
else if (values.seed !== undefined) isClean = await runOne(integerFlag(values, 'seed', 0, 0))
else {
  const many = { from, count: seeds, seconds, jobs, isAll }
  isClean = await runMany({ ...many, untilFailure: values['until-failure'] }, options)
}
if (!isClean) process.exitCode = 1

async function runOne(seed: number): Promise<boolean> {
  const run = await createRunOne()(seed, options, 'full')
  console.log(run.trace.join('\n'))
  if (run.reads !== undefined) console.log([...run.reads.failures, describeReads(run.reads)].join('\n'))
  if (run.outage !== undefined) console.log(describeOutage(run.outage))
  console.log(summary(run))
  return run.violation === undefined
}

async function runNotable(): Promise<boolean> {
  const run = createRunOne()
  let failed = 0
  for (const { seed, scenario, found } of notable) {
    const { violation, trace } = await run(
      seed,
      { ...defaultOptions, scenario: scenarioOf(scenario) },
      'short',
    )
    if (violation === undefined) continue
    failed++
    console.log(`${trace.join('\n')}\nseed ${seed} failed. It once found that ${found}`)
    console.log(`Replay it: npm run sim -- --seed ${seed} --scenario ${scenario}\n`)
  }
  console.log(`${notable.length} notable seeds, ${failed} failed`)
  return failed === 0
}

function summary({ seed, turns, virtualMs, blocks, responses, violation }: SeedRun): string {
  return `seed ${seed}: ${violation === undefined ? 'all checks passed' : 'FAILED'}, ${blocks} blocks, ${responses} answers, ${turns} turns, ${(virtualMs / 1_000).toFixed(1)} s`
}

function rhythmOf(name: string): RhythmName {
  if (values['block-ms'] !== undefined)
    exitWithError('sim', '--rhythm sets the block time: leave out --block-ms')
  if (Object.hasOwn(RHYTHMS, name)) return name as RhythmName
  return exitWithError('sim', `--rhythm: expected one of ${Object.keys(RHYTHMS).join(', ')}, got ${name}`)
}

function scenarioOf(name: string): ScenarioName {
  const known = SCENARIOS.find((each) => each === name)
  return (
    known ?? exitWithError('sim', `--scenario: expected one of all, ${SCENARIOS.join(', ')}, got ${name}`)
  )
}
