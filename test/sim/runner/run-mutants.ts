/**
 * Runs the mutants. Each one is applied in turn to a copy of the source tree, where seeds run until one
 * fails. The run fails if a mutant survives all its seeds or violates an unexpected guarantee, which means
 * that a checker misses the bug or that the mutant has no effect.
 */
import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { TEST_DATA } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { controlMutants } from './control-mutants.ts'
import { forkMutants } from './fork-mutants.ts'
import { stateSyncMutants } from './state-sync-mutants.ts'
import { type Mutant, mutants, type TestedMutant } from './mutants.ts'
import { headSwitchMutants } from './head-switch-mutants.ts'
import { snapshotMutants } from './snapshot-mutants.ts'
import { storeMutants } from './store-mutants.ts'
import { followNodeMutants } from './follow-node-mutants.ts'
import { statusMutants } from './status-mutants.ts'
import { powerMutants } from './power-mutants.ts'

const root = join(import.meta.dirname, '..', '..', '..')
const COPIED = [
  'test/e2e/geth',
  'test/e2e/snapshot',
  'test/e2e/store',
  'sim',
  'src',
  'tools',
  'test/sim',
  'test/support',
  'test/conformance',
  'package.json',
  'crates/evm/drover_evm.wasm',
]
const RUN_MS_MAX = 1_800_000

export interface MutantFilter {
  /** Selects the mutants whose name contains this text, or all of them if undefined. */
  readonly only: string | undefined
  /** The number of mutants to skip at the start, for splitting a long run. */
  readonly skip: number
}

interface Seeds {
  readonly from: number
  readonly seeds: number
}

/** Runs the selected mutants, and returns whether each was caught by an expected guarantee or by its test. */
export async function runMutants(
  { only, skip }: MutantFilter,
  { jobs, ...seeds }: Seeds & { readonly jobs: number },
): Promise<boolean> {
  const chosen = [
    ...mutants,
    ...stateSyncMutants,
    ...controlMutants,
    ...headSwitchMutants,
    ...followNodeMutants,
    ...powerMutants,
    ...storeMutants,
    ...snapshotMutants,
    ...forkMutants,
    ...statusMutants,
  ]
    .filter(({ name }) => only === undefined || name.includes(only))
    .slice(skip)
  const queue = [...chosen]
  let survivors = 0
  let isStopped = false
  process.once('SIGINT', () => (isStopped = true)).once('SIGTERM', () => (isStopped = true))
  const runWorker = async (): Promise<void> => {
    const folder = mkdtempSync(join(tmpdir(), 'drover-mutants-'))
    try {
      for (const path of COPIED) cpSync(join(root, path), join(folder, path), { recursive: true })
      symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
      for (let next = queue.shift(); next !== undefined && !isStopped; next = queue.shift()) {
        const verdict = await runMutant(next, folder, seeds)
        // An interrupted run has no verdict.
        if (isStopped) break
        console.log(verdict.line)
        if (!verdict.isCaught) survivors++
      }
    } finally {
      rmSync(folder, { recursive: true, force: true })
    }
  }
  await Promise.all(Array.from({ length: Math.min(jobs, chosen.length) }, runWorker))
  console.log(`${chosen.length} mutants, ${survivors} not caught${isStopped ? ', stopped early' : ''}`)
  return survivors === 0 && !isStopped
}

interface Verdict {
  readonly isCaught: boolean
  readonly line: string
}

async function runMutant(mutant: Mutant | TestedMutant, folder: string, seeds: Seeds): Promise<Verdict> {
  const file = join(folder, mutant.file)
  const original = readFileSync(join(root, mutant.file), 'utf8')
  if (original.split(mutant.find).length !== 2) {
    return {
      isCaught: false,
      line: `STALE     ${mutant.name}: its search text does not occur exactly once in ${mutant.file}`,
    }
  }
  const mutated = original.replace(mutant.find, () => mutant.replace)
  const { transform } = await import('esbuild') // runs of seeds load this file too
  // A test that loads the file in a thread or a process would fail under its own name, and seem to catch the bug.
  try {
    await transform(mutated, { loader: 'ts' })
  } catch (error) {
    return { isCaught: false, line: `INVALID   ${mutant.name}: ${String(error).replaceAll('\n', ' ')}` }
  }
  writeFileSync(file, mutated)
  const verdict = await ('test' in mutant ? byTest(mutant, folder) : bySeeds(mutant, folder, seeds))
  writeFileSync(file, original)
  return verdict
}

async function byTest({ name, test: [file, pattern] }: TestedMutant, folder: string): Promise<Verdict> {
  const { stdout } = await run(folder, [
    '--test',
    '--test-reporter=tap',
    `--test-name-pattern=${pattern}`,
    file,
  ])
  const missing = /# SKIP (.*)/.exec(stdout)?.[1]
  if (missing !== undefined) return { isCaught: false, line: `NOT RUN   ${name}: ${missing}` }
  // Match the test's name, because a mutant that breaks loading fails under the name of the file.
  const failed = new RegExp(`^not ok \\d+ - (.*${pattern}.*)`, 'm').exec(stdout)?.[1]
  return {
    isCaught: failed !== undefined,
    line: failed ? `caught    ${name}: ${failed}` : `SURVIVED  ${name}`,
  }
}

async function bySeeds(mutant: Mutant, folder: string, { from, ...requested }: Seeds): Promise<Verdict> {
  const seeds = Math.max(requested.seeds, mutant.seedsMin ?? 0)
  const startedMs = performance.now()
  const args = [
    '--from',
    String(mutant.firstSeed ?? from),
    '--seeds',
    String(seeds),
    '--scenario',
    mutant.scenario,
  ]
  if (mutant.fault !== undefined) args.push('--fault', mutant.fault)
  const { stdout, stderr } = await run(folder, ['tools/sim.ts', ...args, '--until-failure'])
  const [, guarantee, what = ''] = /VIOLATION {2}(\w+): (.*)/.exec(stdout) ?? []
  const seed = /seed (\d+) failed/.exec(stdout)?.[1]
  const seconds = ((performance.now() - startedMs) / 1_000).toFixed(0)
  if (guarantee === undefined || seed === undefined) {
    const line = `SURVIVED  ${mutant.name} (${seeds} seeds of ${mutant.scenario}, ${seconds} s) ${stderr.slice(0, 300)}`
    return { isCaught: false, line }
  }
  const isCaught = mutant.caughtBy.includes(guarantee)
  const line = `${isCaught ? 'caught  ' : 'MISTAKEN'}  ${mutant.name}: ${guarantee} on seed ${seed} of ${mutant.scenario} (${seconds} s): ${what.slice(0, 140)}`
  return { isCaught, line }
}

/** Runs Node in `folder` and returns its output, regardless of the exit code. */
function run(folder: string, args: readonly string[]): Promise<{ stdout: string; stderr: string }> {
  const { promise, resolve } = Promise.withResolvers<{ stdout: string; stderr: string }>()
  const env = { ...process.env, DROVER_TEST_DATA: TEST_DATA } // as an absolute path
  execFile(
    process.execPath,
    args,
    { cwd: folder, env, timeout: scaled(RUN_MS_MAX), maxBuffer: 64 * 1024 * 1024 },
    (_failed, stdout, stderr) => resolve({ stdout, stderr }),
  )
  return promise
}
