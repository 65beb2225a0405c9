/** The suites of `npm run suites`: everything that CI does not run, or runs only at a reduced size. */
import { readdirSync } from 'node:fs'
import { NODES } from '#test/differential/matrix/setups.ts'
import { readCosts } from '#tools/test-costs.ts'
import { filesOf } from '#tools/test-tiers.ts'
import type { Suite } from './run.ts'

/** A rough ratio of a test's duration with `--full` to its recorded one. */
const FULL_SIZE_FACTOR = 2
/** For a file without a recorded cost, such as one that runs only with `--full`. */
const UNRECORDED_SECONDS = 120
const CHAOS_MINUTES: Readonly<Record<string, number>> = {
  availability: 75,
  hosts: 35,
  power: 25,
  soak: 125,
  systemd: 20,
}

/** Lists all suites, in the order of their first run. Each test file of the long tier is one, named by its path. */
export function allSuites(): Suite[] {
  const costs = readCosts()
  const scenarios = readdirSync('test/chaos').flatMap((file) => /^(.*)\.chaos\.ts$/.exec(file)?.[1] ?? [])
  return [
    ...filesOf('long').map((file) =>
      suite(
        file,
        `test.ts --full ${file}`,
        (FULL_SIZE_FACTOR * (costs.get(file)?.seconds ?? UNRECORDED_SECONDS)) / 60,
      ),
    ),
    suite('cycles', 'consistency.ts --cycles 10000'),
    ...Object.keys(NODES).map((node) =>
      suite(`differential-${node}`, `differential.ts --node ${node} --requests 50000`, 15),
    ),
    suite('differential-from-genesis', 'differential.ts --from-genesis --requests 100000'),
    suite('differential-attached', 'differential.ts --attached --requests 10000'),
    suite('adversarial', 'adversarial.ts --blocks 1000'),
    suite('seeds', 'seeds.ts --minutes 30', 32),
    suite('gossip', `sim.ts gossip --seeds 20 --seed ${Date.now()}`),
    suite('head-switch-search', 'sim.ts --scenario head-switch-search'),
    suite('mutants', 'sim.ts --mutants --jobs 2', 45),
    suite('fuzz-http', 'fuzz-http.ts'),
    suite('binaries', 'rebuild-binaries.ts'),
    suite('full-unit', 'test.ts --full'),
    suite('full-e2e', 'test.ts --full --tier e2e', 30),
    suite('full-conformance', 'test.ts --full --tier conformance'),
    ...scenarios.map((name) => suite(`chaos-${name}`, `chaos.ts ${name}`, CHAOS_MINUTES[name])),
  ]
}

function suite(name: string, command: string, estimatedMinutes = 10): Suite {
  return { name, args: `tools/${command}`.split(' '), estimatedSeconds: 60 * estimatedMinutes }
}
