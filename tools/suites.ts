/**
 * `npm run suites [-- --list | NAME …]`: runs the named test suites, or all of them, at full size on the
 * current commit (docs/internals/releasing.md). Verdicts and logs are kept in .suites/COMMIT/, and a suite that has
 * passed is not run again. The exit code is 0 if all selected suites have passed.
 */
import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { TEST_DATA, testData } from '#test/support/prerequisites.ts'
import { exitWithError } from './flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'
import { lineOf, runSuites, type Suites, verdictsOf } from './release/suites.ts'

const tool = (line: string, ...more: readonly string[]): string[] => [...`tools/${line}`.split(' '), ...more]
/** Without `--from`, each run starts at a new seed and prints it. */
const seeds = (scenario: string, count: number): Suites => ({
  [`seeds-${scenario}`]: tool(`sim.ts --jobs 2 --scenario ${scenario} --seeds ${count}`),
})
// `upgrade` needs a clone of the previous release.
const chaosScenarios = readdirSync('test/chaos')
  .flatMap((file) => /^(.*)\.chaos\.ts$/.exec(file)?.[1] ?? [])
  .filter((name) => name !== 'upgrade')

const SUITES: Suites = {
  conformance: tool('conformance.ts --suite', testData('execution-apis')),
  streams: tool('conformance.ts --streams', testData('geth-streams')),
  traces: tool('conformance.ts --traces', testData('geth-traces')),
  blocks: tool('conformance.ts --blocks', testData('mainnet-blocks')),
  precompiles: tool('conformance.ts --precompiles', testData('precompiles')),
  raft: tool('conformance.ts --raft', testData('etcd-raft')),
  linearizability: tool('linearizability.ts', testData('porcupine')),
  consistency: tool('consistency.ts'),
  cycles: tool('consistency.ts --cycles 10000'),
  gossip: tool(`sim.ts gossip --seeds 20 --seed ${Date.now()}`),
  adversarial: tool('adversarial.ts --blocks 1000'),
  differential: tool('differential.ts --requests 100000'),
  'differential-from-genesis': tool('differential.ts --from-genesis --requests 100000'),
  'differential-attached': tool('differential.ts --attached --requests 10000'),
  ...seeds('all', 5_000),
  ...seeds('deep-reorgs', 500),
  ...seeds('faulty-replicas', 500),
  ...seeds('dropped-blocks', 500),
  ...seeds('replica-outage', 200),
  ...seeds('throttled', 200),
  ...seeds('local-proving', 200),
  ...seeds('unknown-forks', 300),
  ...seeds('paused-masters', 2_000),
  ...seeds('maintenance', 150),
  ...seeds('dishonest-master', 300),
  ...seeds('gateways', 300),
  ...seeds('control', 20_000),
  ...seeds('head-switch-gateways', 20_000),
  ...seeds('head-switch-machines', 800),
  ...seeds('head-switch-authority', 5_000),
  'head-switch-search': tool('sim.ts --scenario head-switch-search'),
  'fuzz-http': tool('fuzz-http.ts'),
  binaries: tool('rebuild-binaries.ts'),
  mutants: tool('sim.ts --mutants --jobs 2'),
  tests: tool('test.ts --full'),
  'tests-e2e': tool('test.ts --tier e2e --full'),
  'tests-conformance': tool('test.ts --tier conformance --full'),
  ...Object.fromEntries(chaosScenarios.map((name) => [`chaos-${name}`, tool(`chaos.ts ${name}`)])),
}

const args = process.argv.slice(2)
const isList = args[0] === '--list' && args.shift() !== undefined
const names = args.length > 0 ? args : Object.keys(SUITES)
const known = Object.keys(SUITES).join(', ')
const chosen = Object.fromEntries(
  names.map((name) => [
    name,
    SUITES[name] ?? exitWithError('suites', `unknown suite ${name}; available: ${known}`),
  ]),
)
const git = (...args: string[]): string => execFileSync('git', args, { encoding: 'utf8' }).trim()
const commit = git('rev-parse', '--short=12', 'HEAD')
const dir = join('.suites', commit)

function assertSameCode(): void {
  if (git('status', '--porcelain') !== '' || !git('rev-parse', 'HEAD').startsWith(commit))
    exitWithError(
      'suites',
      'results are recorded per commit: commit your changes, and make no others during the run',
    )
}

if (!isList) {
  if (TEST_DATA === undefined)
    exitWithError('suites', 'set DROVER_TEST_DATA to the test data directory (docs/internals/testing.md)')
  assertSameCode()
  await startProcessesFromBundle()
  process.env['DROVER_TEST_REQUIRE'] =
    'data,geth,tracer-vectors,anvil,kafka,etcd,chromium,prometheus,haproxy,old-geth,op-geth,op-revm,s3,libraries'
  await runSuites(chosen, dir, { print: console.error, assertSameCode })
}
for (const name of names) console.log(lineOf(name, verdictsOf(dir, name)))
const held = names.filter((name) => verdictsOf(dir, name).at(-1)?.outcome === 'held').length
console.log(`${held} of ${names.length} suites have held at ${commit}`)
process.exitCode = held === names.length ? 0 : 1
