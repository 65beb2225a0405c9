/**
 * Runs suites in sequence within a time budget, least recently passed first. Each verdict is saved at once, so the
 * next run continues with the suites that this one did not reach.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { scaled } from '#test/support/wait.ts'

export interface Suite {
  readonly name: string
  /** The arguments to `node`. */
  readonly args: readonly string[]
  /** Applies until the suite has passed on this machine. */
  readonly estimatedSeconds: number
}

export interface Verdict {
  /**
   * A suite is `not run` if it needs a missing program, and `stopped` by the end of the budget or a signal, unless it
   * has already reported a failure.
   */
  readonly outcome: 'passed' | 'FAILED' | 'not run' | 'stopped'
  readonly commit: string
  readonly endedMs: number
  readonly seconds: number
  /** The last lines of the suite's output. */
  readonly summary: string
}

interface RunOptions {
  /** Holds the verdicts, and the output of a suite's Nth run as `NAME.N.log`. */
  readonly dir: string
  readonly commit: string
  readonly budgetSeconds: number
  readonly signal: AbortSignal
  readonly print: (line: string) => void
}

/** A suite that runs longer is assumed to hang. The soak test takes two hours. */
const TIMEOUT_MS = scaled(150 * 60_000)
/** Time for a stopped suite to clean up before it is killed. */
const GRACE_MS = 30_000
const SUMMARY = { lines: 3, lineLength: 300 }
/**
 * Matches lines for the summary: not progress, JSON, stack traces, or the version that Node prints after an
 * exception.
 */
const SUMMARY_LINE = /^(?!Node\.js v|.* min left;)[\w|]|^ +(violated|missing here):/
/** Matches the last line of a chaos scenario or a test file that needs a missing program. */
const NOT_RUN = /^chaos \S+: not run|^0 passed, 0 failed/
/** Matches a failed test, mutant, seed, cell of a differential run, or fault of a chaos scenario. */
const FAILURE =
  /^(?:FAIL|SURVIVED|MISTAKEN|STALE|INVALID|seed \d+ failed)|, [1-9]\d* differences|: (?:FAILED|worse|both failed);/m

/** Runs each suite that is expected to fit into the rest of the budget, and returns the new verdicts. */
export async function runSuites(suites: readonly Suite[], options: RunOptions): Promise<Verdict[]> {
  const { dir, commit, signal, print } = options
  const deadlineMs = performance.now() + 1_000 * options.budgetSeconds
  const verdicts: Verdict[] = []
  for (const suite of suites.toSorted((a, b) => passedAtMs(dir, a.name) - passedAtMs(dir, b.name))) {
    const earlier = verdictsOf(dir, suite.name)
    const leftMs = deadlineMs - performance.now()
    if (signal.aborted || 1_000 * expectedSeconds(suite, earlier) >= leftMs) continue
    const log = join(dir, `${suite.name}.${earlier.length + 1}.log`)
    print(`running ${suite.name}, output in ${log}`)
    const verdict = { ...(await run(suite.args, log, { leftMs, signal })), commit }
    writeFileSync(join(dir, `${suite.name}.json`), JSON.stringify([...earlier, verdict]))
    print(lineOf(dir, suite.name))
    verdicts.push(verdict)
  }
  return verdicts
}

/** Returns when a suite last passed, or 0 if it never has or has failed since. */
export function passedAtMs(dir: string, name: string): number {
  const last = verdictsOf(dir, name).findLast(({ outcome }) => outcome === 'passed' || outcome === 'FAILED')
  return last?.outcome === 'passed' ? last.endedMs : 0
}

/** Formats a suite's latest verdict. It mentions earlier failures at the same commit, which may indicate a race. */
export function lineOf(dir: string, name: string): string {
  const verdicts = verdictsOf(dir, name)
  const last = verdicts.pop()
  if (last === undefined) return `${name}: pending`
  const failures = verdicts.filter(
    ({ outcome, commit }) => outcome === 'FAILED' && commit === last.commit,
  ).length
  const before = failures === 0 ? '' : ` after ${failures} failed ${failures === 1 ? 'run' : 'runs'}`
  const day = new Date(last.endedMs).toISOString().slice(0, 10)
  return `${name}: ${last.outcome}${before} (${day}, ${last.commit}, ${last.seconds} s): ${last.summary}`
}

/** Reads the verdicts of all runs of a suite, oldest first. */
function verdictsOf(dir: string, name: string): Verdict[] {
  const path = join(dir, `${name}.json`)
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Verdict[]) : []
}

/** A suite that was stopped needs more time than it had, or it would use up the same budget in every run. */
function expectedSeconds(suite: Suite, verdicts: readonly Verdict[]): number {
  let expected = suite.estimatedSeconds
  for (const { outcome, seconds } of verdicts)
    if (outcome === 'passed') expected = seconds
    else if (outcome === 'stopped') expected = Math.max(expected, 1.5 * seconds)
  return expected
}

async function run(
  args: readonly string[],
  log: string,
  { leftMs, signal }: { readonly leftMs: number; readonly signal: AbortSignal },
): Promise<Omit<Verdict, 'commit'>> {
  const startedMs = performance.now()
  mkdirSync(dirname(log), { recursive: true })
  const file = openSync(log, 'w')
  // With a process group of its own, a stopped suite leaves no node or cluster behind.
  const child = spawn(process.execPath, args, { stdio: ['ignore', file, file], detached: true })
  closeSync(file)
  let forced: Verdict['outcome'] | undefined
  let timer = setTimeout(stop, Math.min(leftMs, TIMEOUT_MS))
  function stop(): void {
    // The log is read before the signal, which causes failures of its own.
    const hangs = !signal.aborted && leftMs >= TIMEOUT_MS
    forced ??= hangs || FAILURE.test(readFileSync(log, 'utf8')) ? 'FAILED' : 'stopped'
    const group = -(child.pid as number)
    process.kill(group, 'SIGINT')
    clearTimeout(timer)
    timer = setTimeout(() => process.kill(group, 'SIGKILL'), GRACE_MS)
  }
  signal.addEventListener('abort', stop)
  const [code] = (await once(child, 'exit')) as [number | null]
  signal.removeEventListener('abort', stop)
  clearTimeout(timer)
  const lines = readFileSync(log, 'utf8')
    .split('\n')
    .filter((line) => SUMMARY_LINE.test(line))
    .slice(-SUMMARY.lines)
  const isSkipped = NOT_RUN.test(lines.at(-1) ?? '')
  return {
    outcome: forced ?? (isSkipped ? 'not run' : code === 0 ? 'passed' : 'FAILED'),
    endedMs: Date.now(),
    seconds: Math.ceil((performance.now() - startedMs) / 1_000),
    summary: lines.map((line) => line.trim().slice(0, SUMMARY.lineLength)).join(' / '),
  }
}
