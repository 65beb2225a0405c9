/**
 * `npm test [-- [--full] [--rig NAME] [PATTERN …]]`: runs the unit, port and simulation tests beside the sources, and
 * the tests with several processes under test/. With --rig kafka the suites of test/e2e/cluster run on a Kafka
 * broker, two geth nodes with a master each, and four replicas (test/e2e/cluster/rig.ts). A test that needs a
 * missing program is skipped with a message; DROVER_TEST_REQUIRE=geth,anvil turns those skips into failures.
 * With --full, tests take more seeds, blocks, requests and kills (test/support/size.ts).
 *
 * Tests in real time get one process for each core. They often wait, so the tests in virtual time run beside them
 * with the lowest priority. Their output comes afterwards, and then a line with the counts of both.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { availableParallelism, constants, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { codeCacheFolder } from '#io/node/disk/own-temp-folder.ts'
import { startProcessesFromBundle } from './release/bundle.ts'
import { allTestFiles, closingLines } from './test-groups.ts'

/** After this time a test must be hanging, and the runner names it. */
const LIMIT_MS = 70 * 60_000
const TEST_MS = { inRealTime: 400_000, inVirtualTime: 1_800_000 }

const words = process.argv.slice(2)
const isFull = words[0] === '--full' && words.shift() !== undefined
const rig = words[0] === '--rig' ? words.splice(0, 2)[1] : undefined
const patterns = rig !== undefined && words.length === 0 ? ['test/e2e/cluster/*.e2e.test.ts'] : words

await startProcessesFromBundle()
if (patterns.length > 0) await run(patterns, 'inRealTime')
else {
  using groups = mkdtempDisposableSync(join(tmpdir(), 'drover-tests-'))
  const files = allTestFiles(groups.path)
  const outputs = await Promise.all([
    run(files.inRealTime, 'inRealTime'),
    run(files.inVirtualTime, 'inVirtualTime'),
  ])
  process.stdout.write(`${outputs[1]}\n${closingLines(outputs)}\n`)
}

/** Returns the output, and prints it at once for tests in real time. A failure sets the exit code. */
async function run(files: readonly string[], kind: keyof typeof TEST_MS): Promise<string> {
  const child = spawn(
    process.execPath,
    [
      '--test',
      `--test-timeout=${TEST_MS[kind]}`,
      `--import=${new URL('test-linger.ts', import.meta.url).href}`,
      `--test-concurrency=${rig === undefined ? availableParallelism() : 1}`,
      `--test-reporter=${process.env['CI'] === 'true' ? new URL('test-reporter.ts', import.meta.url).href : 'spec'}`,
      ...files,
    ],
    {
      stdio: ['inherit', 'pipe', 'inherit'],
      // Without the cache, each test file strips the types of hundreds of modules again.
      env: {
        NODE_COMPILE_CACHE: codeCacheFolder(),
        ...process.env,
        ...(isFull && { TEST_DROVER_SIZE: 'full' }),
        ...(rig !== undefined && { DROVER_TEST_RIG: rig }),
      },
      timeout: LIMIT_MS,
      killSignal: 'SIGINT',
    },
  )
  if (kind === 'inRealTime') child.stdout.pipe(process.stdout, { end: false })
  else if (child.pid !== undefined) setPriority(child.pid, constants.priority.PRIORITY_LOW)
  const chunks: Buffer[] = []
  child.stdout.on('data', (bytes: Buffer) => chunks.push(bytes))
  const [code] = (await once(child, 'close')) as [number | null]
  if (child.killed) console.error(`the tests were ended after ${LIMIT_MS / 60_000} minutes`)
  if (code !== 0) process.exitCode = 1
  return Buffer.concat(chunks).toString()
}
