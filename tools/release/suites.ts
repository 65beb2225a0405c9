/** Runs long test suites in sequence and saves their verdicts, so that an interrupted run can resume. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { scaled } from '#test/support/wait.ts'

/** The arguments to `node` for each suite, by name. */
export type Suites = Readonly<Record<string, readonly string[]>>

export interface Verdict {
  /** `held` means that the suite passed, and `not run` that it needs a missing program. */
  readonly outcome: 'held' | 'FAILED' | 'not run'
  readonly seconds: number
  /** The last lines of the suite's output. */
  readonly summary: string
}

/** A suite that runs longer is assumed to hang. The soak test takes two hours. */
const TIMEOUT_MS = 150 * 60_000
const SUMMARY = { lines: 3, lineLength: 300 }
/**
 * Matches lines for the summary: not progress, JSON, stack traces, or the version that Node prints after an
 * exception.
 */
const SUMMARY_LINE = /^(?!Node\.js v|.* min left;)[\w|]|^ +(violated|missing here):/
/** Matches the output of a chaos scenario that needs a missing program. */
const NOT_RUN = /^chaos \S+: not run/

/**
 * Reads the verdicts of all runs of a suite, oldest first.
 *
 * @param dir the results directory of one commit
 */
export function verdictsOf(dir: string, name: string): readonly Verdict[] {
  const path = join(dir, `${name}.json`)
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Verdict[]) : []
}

/**
 * Runs each suite that did not pass its last run. The output of run N goes to `dir/NAME.N.log`.
 *
 * @param assertSameCode called before a verdict is saved
 */
export async function runSuites(
  suites: Suites,
  dir: string,
  { print, assertSameCode }: { readonly print: (line: string) => void; readonly assertSameCode: () => void },
): Promise<void> {
  mkdirSync(dir, { recursive: true })
  for (const [name, args] of Object.entries(suites)) {
    const earlier = verdictsOf(dir, name)
    if (earlier.at(-1)?.outcome === 'held') continue
    const log = join(dir, `${name}.${earlier.length + 1}.log`)
    print(`running ${name}, output in ${log}`)
    const verdict = await run(args, log)
    assertSameCode()
    writeFileSync(join(dir, `${name}.json`), JSON.stringify([...earlier, verdict]))
    print(lineOf(name, [...earlier, verdict]))
  }
}

/**
 * Formats a suite's latest verdict. It mentions earlier failures, because a pass after a failure may indicate
 * a race.
 */
export function lineOf(name: string, verdicts: readonly Verdict[]): string {
  const last = verdicts.at(-1)
  if (last === undefined) return `${name}: pending`
  const failures = verdicts.slice(0, -1).filter(({ outcome }) => outcome === 'FAILED').length
  const before = failures === 0 ? '' : ` after ${failures} failed ${failures === 1 ? 'run' : 'runs'}`
  return `${name}: ${last.outcome}${before} (${last.seconds} s): ${last.summary}`
}

async function run(args: readonly string[], log: string): Promise<Verdict> {
  const startedMs = performance.now()
  const file = openSync(log, 'w')
  const child = spawn(process.execPath, args, { stdio: ['ignore', file, file], timeout: scaled(TIMEOUT_MS) })
  closeSync(file)
  const [code] = (await once(child, 'exit')) as [number | null]
  const lines = readFileSync(log, 'utf8')
    .split('\n')
    .filter((line) => SUMMARY_LINE.test(line))
    .slice(-SUMMARY.lines)
  const isSkipped = NOT_RUN.test(lines.at(-1) ?? '')
  return {
    outcome: isSkipped ? 'not run' : code === 0 ? 'held' : 'FAILED',
    seconds: Math.round((performance.now() - startedMs) / 1_000),
    summary: lines.map((line) => line.trim().slice(0, SUMMARY.lineLength)).join(' / '),
  }
}
