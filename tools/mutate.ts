/**
 * `node tools/mutate.ts`: mutation testing of the pure state machines with Stryker (docs/internals/simulation.md).
 *   --minutes N   stops after this time, not counting the installation of Stryker into .peers/
 *   --day D       selects the ranges of that day, counted from 1970, instead of today's
 *   --only TEXT   mutates only the files whose path contains TEXT
 *   --jobs J      tests J mutants at a time
 *
 * The files are split into ranges of lines, which are mutated one after another in an order that depends on the day.
 * Some mutants do not change behaviour, so a survivor alone is no failure. The exit code is 1 if the tests detect less
 * than half of the mutants, if no mutant was tested, or if Stryker fails.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { basename, delimiter, dirname, join } from 'node:path'
import { exitWithError, integerFlag, numberFlag, readFlags } from './lib/flags.ts'
import { stateMachines } from './check/layers.ts'

const ROOT = join(import.meta.dirname, '..')
const STRYKER_VERSION = '10.0.0'
const STRYKER = join(ROOT, '.peers', `stryker-${STRYKER_VERSION}`)
const PACKAGES = join(STRYKER, 'node_modules', '@stryker-mutator')

/** Pure decisions outside the folders of `stateMachines`. */
const OTHER_FILES = ['src/gateway/routing/plan.ts', 'src/master/prove/decide.ts']
/** The tests of a folder's machines that are not in that folder. */
const OTHER_TESTS: Readonly<Record<string, readonly string[]>> = {
  'cluster/control/raft': ['sim/control/raft-walk.sim.test.ts'],
  'cluster/feed/records': ['src/cluster/feed/fork-choice/*.test.ts'],
  'gateway/head/leases': ['sim/head-switch/*.test.ts'],
  'cluster/gossip/hyparview': ['sim/gossip/*.test.ts'],
  'cluster/gossip/plumtree': ['sim/gossip/*.test.ts'],
}
/** A range ends with the first declaration that makes it this long. */
const RANGE_LINES_MIN = 25
/** The distance between two consecutive ranges of a day, so that they are in different files. */
const STRIDE = 37
const DETECTED_SHARE_MIN = 0.5
/** Fewer mutants say too little about the tests. */
const JUDGED_MUTANTS_MIN = 20
/** What the tests need in Stryker's copy of the checkout. */
const COPIED = ['package.json', '{src,sim,vendor}/**', 'test/{sim,support}/**', 'crates/evm/drover_evm.wasm']
const DAY_MS = 86_400_000

interface Range {
  readonly file: string
  readonly from: number
  readonly to: number
  readonly tests: readonly string[]
}

/** The part of Stryker's result that is used here. */
interface Mutant {
  readonly status: string
  readonly mutatorName: string
  readonly replacement: string
  readonly location: { readonly start: { readonly line: number; readonly column: number } }
}

const flags = readFlags('mutate', {
  minutes: { type: 'string', default: '4' },
  day: { type: 'string' },
  only: { type: 'string', default: '' },
  jobs: { type: 'string' },
})
const minutes = numberFlag(flags, 'minutes', 4)
const day = integerFlag(flags, 'day', Math.floor(Date.now() / DAY_MS), 0)
const jobs = integerFlag(flags, 'jobs', availableParallelism())
const ranges = allRanges().filter(({ file }) => file.includes(flags.only))
if (ranges.length === 0) exitWithError('--only', `no state machine has ${flags.only} in its path`)

install()
const stopped = new AbortController()
setTimeout(() => stopped.abort(), minutes * 60_000).unref()
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stopped.abort())
const counts = { ranges: 0, mutants: 0, survivors: 0, errors: 0 }
for (const range of inOrderOfDay(ranges)) {
  if (stopped.signal.aborted) break
  console.log(`mutating ${range.file}:${range.from}-${range.to}`)
  counts.ranges++
  for (const { status, location, mutatorName, replacement } of await mutate(range)) {
    counts.mutants++
    if (status !== 'Survived' && status !== 'NoCoverage') continue
    counts.survivors++
    const place = `${range.file}:${location.start.line}:${location.start.column}`
    const change = `${mutatorName}: ${replacement.replace(/\s+/g, ' ').slice(0, 100)}`
    console.log(`  ${status === 'Survived' ? 'survived' : 'not run '} ${place} ${change}`)
  }
}
const detected = counts.mutants - counts.survivors
const isWeak = counts.mutants >= JUDGED_MUTANTS_MIN && detected < DETECTED_SHARE_MIN * counts.mutants
const isPassed = counts.mutants > 0 && counts.errors === 0 && !isWeak
console.log(
  `${isPassed ? 'ok' : 'FAIL'}: tests detected ${detected} of ${counts.mutants} mutants in ${counts.ranges} of ${ranges.length} ranges (--day ${day})${counts.errors > 0 ? `, and Stryker failed in ${counts.errors}` : ''}`,
)
process.exitCode = isPassed ? 0 : 1

function allRanges(): Range[] {
  const find = (patterns: readonly string[]): string[] => globSync([...patterns], { cwd: ROOT }).sort()
  const inFolders = Object.keys(stateMachines).flatMap((folder) => {
    const tests = [`src/${folder}/**/*.test.ts`, ...(OTHER_TESTS[folder] ?? [])]
    return find([`src/${folder}/**/*.ts`])
      .filter((file) => !/\.test\.ts$|\/testing\//.test(file))
      .flatMap((file) => rangesOf(file, tests))
  })
  const others = OTHER_FILES.flatMap((file) =>
    rangesOf(file, [join(dirname(file), `${basename(file, '.ts')}*.test.ts`)]),
  )
  return [...inFolders, ...others]
}

/** Splits a file between declarations or methods, because Stryker skips a mutant that crosses the end of a range. */
function rangesOf(file: string, tests: readonly string[]): Range[] {
  const lines = readFileSync(join(ROOT, file), 'utf8').trimEnd().split('\n')
  const found: Range[] = []
  let from = 1
  for (const [i, line] of lines.entries()) {
    const to = i + 1
    const endsDeclaration = line === '}' || (line === '  }' && lines[to] === '')
    if (to < lines.length && (!endsDeclaration || to - from < RANGE_LINES_MIN)) continue
    found.push({ file, from, to, tests })
    from = to + 1
  }
  return found
}

/** Orders the ranges so that each is the first on one of `all.length` consecutive days. */
function inOrderOfDay(all: readonly Range[]): Range[] {
  const first = day % all.length
  const rotated = [...all.slice(first), ...all.slice(0, first)]
  return [...Map.groupBy(rotated, (_, i) => i % STRIDE).values()].flat()
}

/** Installs Stryker on first use. As a dependency, it would add 200 packages to every checkout. */
function install(): void {
  if (existsSync(join(STRYKER, '.done'))) return
  const packages = ['core', 'tap-runner'].map((name) => `@stryker-mutator/${name}@${STRYKER_VERSION}`)
  const args = ['install', '--prefix', STRYKER, '--ignore-scripts', '--no-audit', '--no-fund', ...packages]
  if (spawnSync('npm', args, { stdio: 'inherit' }).status !== 0)
    exitWithError('mutate', 'cannot install Stryker')
  writeFileSync(join(STRYKER, '.done'), '')
}

/** Runs Stryker on a copy of the sources, and returns the mutants that it has tested before the time was up. */
async function mutate(range: Range): Promise<Mutant[]> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-mutate-'))
  const config = join(dir, 'stryker.json')
  writeFileSync(config, JSON.stringify(configOf(range, dir)))
  const stryker = spawn(process.execPath, [join(PACKAGES, 'core/bin/stryker.js'), 'run', config], {
    cwd: ROOT,
    // The TAP runner starts the `node` that is on the PATH.
    env: { ...process.env, PATH: `${dirname(process.execPath)}${delimiter}${process.env['PATH']}` },
    stdio: ['ignore', 'inherit', 'inherit'],
    // Its own process group, so that a mutant in an endless loop ends with it.
    detached: true,
  })
  const kill = (): void => void process.kill(-(stryker.pid as number), 'SIGKILL')
  stopped.signal.addEventListener('abort', kill)
  const [code] = await once(stryker, 'exit')
  stopped.signal.removeEventListener('abort', kill)
  if (code !== 0 && !stopped.signal.aborted) counts.errors++
  const mutants = globSync(join(dir, 'events', '*onMutantTested.json'))
    .map((file) => readFileSync(file, 'utf8'))
    .filter((text) => text !== '') // killed before it was written
    .map((text) => JSON.parse(text) as Mutant)
  rmSync(dir, { recursive: true, force: true, maxRetries: 3 })
  // Mutants that no test reaches are reported first, and would distort the score of an unfinished range.
  return mutants.filter(({ status }) => status !== 'Ignored' && (code === 0 || status !== 'NoCoverage'))
}

function configOf({ file, from, to, tests }: Range, dir: string): object {
  return {
    mutate: [`${file}:${from}-${to}`],
    // Most strings are the messages of assertions and logs.
    mutator: { excludedMutations: ['StringLiteral'] },
    plugins: [join(PACKAGES, 'tap-runner/dist/src/index.js')],
    testRunner: 'tap',
    tap: { testFiles: tests, nodeArgs: ['--test-reporter=tap'] },
    concurrency: jobs,
    ignorePatterns: ['**', ...COPIED.map((pattern) => `!/${pattern}`)],
    // Stryker would rewrite a tsconfig with the compiler's API, which TypeScript 7 does not have.
    tsconfigFile: 'none',
    disableTypeChecks: false,
    tempDirName: join(dir, 'sandbox'),
    reporters: ['event-recorder'],
    eventReporter: { baseDir: join(dir, 'events') },
    logLevel: 'error',
  }
}
