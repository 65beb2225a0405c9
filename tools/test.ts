/**
 * The test runner behind `npm test`, `test:e2e`, `test:conformance` and the nightly job (docs/internals/testing.md).
 *   FILE…        runs these files, directories or glob patterns from any tier, and prints every test
 *   --tier NAME  runs that tier, or those of its files that FILE… selects
 *   --record     writes the cost of each file that passes to test/costs.tsv
 *   --jobs N     runs N test processes at a time, instead of one per CPU core
 *   --full       uses more seeds, blocks, requests and kills (test/support/size.ts)
 *
 * It starts the longest files first. `node --test` would hold back the results of a file until all
 * earlier files have finished, and cannot report the files of a shared process separately.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync, statSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join, relative } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { parseArgs } from 'node:util'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { scaled } from '#test/support/wait.ts'
import { integerFlag } from './lib/flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'
import { readCosts, recordCosts, secondsOf } from './test/costs.ts'
import type { Report } from './test/reporter.ts'
import { TestResults } from './test/results.ts'
import { filesOf, processGroups, TIERS, tierOf } from './test/tiers.ts'

/** For tests without a timeout of their own. */
const TEST_TIMEOUT_MS = { reduced: scaled(400_000), full: scaled(1_200_000) }
/** Ends a process whose test blocks the event loop, where no test timeout can fire. */
const FILE_TIMEOUT_MS = { reduced: scaled(40 * 60_000), full: scaled(120 * 60_000) }
const OUTPUT_CHARACTERS_MAX = 20_000
const USAGE = 'usage: npm test -- [--tier NAME] [--jobs N] [--record] [--full] [FILE…]'

const { tier, full, record, patterns, ...flags } = readArguments()
if (record && full) exitWithUsage('--record measures only the default size')
const jobs = integerFlag(flags, 'jobs', availableParallelism())
const size = full ? 'full' : 'reduced'
const isVerbose = patterns.length > 0 && tier === undefined
const costs = readCosts()
const stages = stagesToRun()
const fileCount = stages.flat(2).length
const results = new TestResults({ isVerbose })
const interrupted = new AbortController()
let finishedFiles = 0

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => interrupted.abort())
for (const queue of stages) {
  if (queue.flat().some((file) => tierOf(file) !== 'unit')) await startProcessesFromBundle()
  queue.sort((a, b) => secondsOf(b, costs) - secondsOf(a, costs))
  const runQueue = async (): Promise<void> => {
    while (queue.length > 0 && !interrupted.signal.aborted) {
      const remaining = await runProcess(queue.shift() as string[])
      if (remaining.length > 0) queue.unshift(remaining)
    }
  }
  await Promise.all(Array.from({ length: jobs }, runQueue))
}
if (interrupted.signal.aborted)
  console.log(`\nInterrupted: ${fileCount - finishedFiles} files did not finish.`)
if (record) recordCosts(results.costs)
results.printSummary()
process.exitCode = results.hasFailed() || interrupted.signal.aborted ? 1 : 0

function readArguments() {
  try {
    const { values, positionals } = parseArgs({
      options: {
        tier: { type: 'string' },
        jobs: { type: 'string' },
        record: { type: 'boolean' },
        full: { type: 'boolean' },
      },
      allowPositionals: true,
    })
    return { ...values, patterns: positionals }
  } catch (error) {
    return exitWithUsage((error as Error).message)
  }
}

/** Returns the groups of files to run, in stages. A stage starts when the previous one has finished. */
function stagesToRun(): string[][][] {
  const named = [...new Set(patterns.flatMap(matchingFiles))]
  if (tier !== undefined) {
    const known =
      TIERS.find((each) => each === tier) ?? exitWithUsage(`--tier must be one of ${TIERS.join(', ')}`)
    const files = filesOf(known).filter((file) => named.length === 0 || named.includes(file))
    if (files.length === 0) exitWithUsage(`no test file of the ${tier} tier matches ${patterns.join(' ')}`)
    return [processGroups(files)]
  }
  if (named.length > 0) return [named.map((file) => [file])]
  return [processGroups(filesOf('unit')), processGroups(filesOf('smoke'))]
}

function matchingFiles(pattern: string): string[] {
  const isDirectory = statSync(pattern, { throwIfNoEntry: false })?.isDirectory()
  const files = globSync(isDirectory ? join(pattern, '**/*.test.ts') : pattern)
  if (files.length === 0) exitWithUsage(`no test file matches ${pattern}`)
  return files.map((file) => relative('.', file)).sort()
}

function exitWithUsage(message: string): never {
  console.error(`${message}\n${USAGE}`)
  process.exit(2)
}

/** Runs files in one process and records their results. Returns the files left over if the process exits early. */
async function runProcess(files: readonly string[]): Promise<string[]> {
  const child = spawnTestProcess(files)
  const closed = once(child, 'close')
  const stop = (): void => void child.kill('SIGINT')
  interrupted.signal.addEventListener('abort', stop)
  let [file = '', ...remaining] = files
  let isComplete = false
  let startedMs = performance.now()
  const cpuSeconds = { atStart: 0, now: 0 }
  let output = ''
  const capture = (text: string): void => {
    if (isVerbose) process.stdout.write(text)
    else output = (output + text).slice(-OUTPUT_CHARACTERS_MAX)
  }
  const finishFile = (): void => {
    if (results.hasFailed(file) && output !== '') console.log(`Output of ${file}:\n${output.trimEnd()}`)
    results.finishFile(file, `${++finishedFiles}/${fileCount}`, {
      seconds: (performance.now() - startedMs) / 1_000,
      cpuSeconds: cpuSeconds.now - cpuSeconds.atStart,
    })
    cpuSeconds.atStart = cpuSeconds.now
    startedMs = performance.now()
    output = ''
  }
  const watchdog = setTimeout(() => {
    capture(`killed after ${FILE_TIMEOUT_MS[size] / 60_000} minutes\n`)
    child.kill('SIGKILL')
  }, FILE_TIMEOUT_MS[size])
  for (const stream of [child.stdout, child.stderr]) stream?.setEncoding('utf8').on('data', capture)

  for await (const line of createInterface({ input: child.stdio[3] as Readable })) {
    const report = JSON.parse(line) as Report
    if (interrupted.signal.aborted) continue
    if (report.kind === 'diagnostic') capture(`${report.message}\n`)
    else if (report.kind === 'usage') cpuSeconds.now = report.cpuSeconds
    else if (report.kind !== 'endOfFile') results.add(file, report)
    // The last file ends with its process, which can still fail in an `after` hook.
    else if (remaining.length === 0) isComplete = true
    else {
      finishFile()
      file = remaining.shift() as string
      watchdog.refresh()
    }
  }
  await closed
  clearTimeout(watchdog)
  interrupted.signal.removeEventListener('abort', stop)
  if (interrupted.signal.aborted) return []
  if (!isComplete || (child.exitCode !== 0 && !files.some((each) => results.hasFailed(each)))) {
    const when = isComplete ? 'after' : 'before'
    const cause = `exited with ${child.signalCode ?? `code ${child.exitCode}`} ${when} the last test\n${output}`
    output = ''
    results.add(file, { kind: 'failed', name: 'the test process', cause })
  }
  finishFile()
  return remaining
}

function spawnTestProcess(files: readonly string[]) {
  const child = spawn(
    process.execPath,
    [
      `--test-timeout=${TEST_TIMEOUT_MS[size]}`,
      `--test-reporter=${new URL('test/reporter.ts', import.meta.url).href}`,
      join(import.meta.dirname, 'test', 'process.ts'),
      ...files,
    ],
    {
      stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
      env: {
        // Without the cache, each process strips the types of hundreds of modules again.
        NODE_COMPILE_CACHE: compileCacheDir(),
        DROVER_MIN_FREE_DISK: '0', // tests must pass on a nearly full disk, and on the small ones that they mount
        DROVER_SKIP_SELF_CHECK: '*', // many tests count the calls that reach a node
        DROVER_FOLLOW_NODE: 'never', // a node that covered for the replicas would hide their faults
        ...process.env,
        ...(full && { TEST_DROVER_SIZE: 'full' }),
      },
    },
  )
  // An orphan of a failed test may have inherited these pipes, and would keep them open forever.
  child.once('exit', () => {
    setTimeout(() => [child.stdout, child.stderr].map((stream) => stream?.destroy()), 1_000).unref()
  })
  return child
}
