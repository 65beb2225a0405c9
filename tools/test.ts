/**
 * `npm test [-- [--full] [--rig NAME] [PATTERN …]]`: runs the unit, port and simulation tests beside the sources, and
 * the tests with several processes under test/. With --rig kafka the suites of test/cluster run on a Kafka
 * broker, two geth nodes with a master each, and four replicas (test/cluster/rig.ts). A test that needs a
 * missing program is skipped with a message; DROVER_TEST_REQUIRE=geth,anvil turns those skips into failures.
 * With --full, tests take more seeds, blocks, requests and kills (test/support/size.ts).
 */
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { startProcessesFromBundle } from './release/bundle.ts'
import { unitTestFiles } from './test-groups.ts'

/** After this time a test must be hanging, and the runner names it. */
const LIMIT_MS = 70 * 60_000

const words = process.argv.slice(2)
const isFull = words[0] === '--full' && words.shift() !== undefined
const rig = words[0] === '--rig' ? words.splice(0, 2)[1] : undefined
const patterns = rig !== undefined && words.length === 0 ? ['test/cluster/*.e2e.test.ts'] : words
using groups = mkdtempDisposableSync(join(tmpdir(), 'drover-tests-'))
const everything = (): string[] => [...unitTestFiles(groups.path), 'tools/**/*.test.ts', 'test/**/*.test.ts']

await startProcessesFromBundle()
const { status, error } = spawnSync(
  process.execPath,
  [
    '--test',
    '--test-timeout=400000',
    `--import=${new URL('test-linger.ts', import.meta.url).href}`,
    `--test-concurrency=${rig === undefined ? availableParallelism() : 1}`,
    `--test-reporter=${process.env['CI'] === 'true' ? new URL('test-reporter.ts', import.meta.url).href : 'spec'}`,
    ...(patterns.length > 0 ? patterns : everything()),
  ],
  {
    stdio: 'inherit',
    // Without the cache, each test file strips the types of hundreds of modules again.
    env: {
      NODE_COMPILE_CACHE: join(tmpdir(), 'node-compile-cache'),
      ...process.env,
      ...(isFull && { DROVER_TEST_SIZE: 'full' }),
      ...(rig !== undefined && { DROVER_TEST_RIG: rig }),
    },
    timeout: LIMIT_MS,
    killSignal: 'SIGINT',
  },
)
if (error !== undefined) console.error(`the tests were ended: ${error.message}`)
process.exitCode = status ?? 1
