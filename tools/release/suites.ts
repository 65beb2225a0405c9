/** Runs long suites one after the other, and keeps their verdicts, so that a run can go on after a pause. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { scaled } from '#test/support/wait.ts'

/** By name: the arguments of `node`. */
export type Suites = Readonly<Record<string, readonly string[]>>

export interface Verdict {
  /** `not run`: the suite lacks a program. */
  readonly outcome: 'held' | 'FAILED' | 'not run'
  readonly seconds: number
  /** The suite's last lines of text. */
  readonly said: string
}

/** After this time a suite must be hanging. */
const LIMIT_MS = 90 * 60_000
const SAID = { lines: 3, lineLength: 300 }
/** Not progress, JSON, stack traces, or the version that Node prints after an exception. */
const TELLING = /^(?!Node\.js v|.* min left;)[\w|]|^ +(violated|missing here):/
/** A part of `test:chaos` that lacks a program. */
const NOT_RUN = /^chaos \S+: not run/

/** The verdicts of all runs of a suite, oldest first. @param dir the folder of one commit */
export function verdictsOf(dir: string, name: string): readonly Verdict[] {
  const path = join(dir, `${name}.json`)
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Verdict[]) : []
}

/**
 * Runs each suite whose last run has not held. The output of run N goes to `dir/NAME.N.log`.
 * @param assertSameCode called before a verdict is kept
 */
export async function runSuites(
  suites: Suites,
  dir: string,
  { say, assertSameCode }: { readonly say: (line: string) => void; readonly assertSameCode: () => void },
): Promise<void> {
  mkdirSync(dir, { recursive: true })
  for (const [name, args] of Object.entries(suites)) {
    const earlier = verdictsOf(dir, name)
    if (earlier.at(-1)?.outcome === 'held') continue
    const log = join(dir, `${name}.${earlier.length + 1}.log`)
    say(`${name} runs: ${log}`)
    const verdict = await run(args, log)
    assertSameCode()
    writeFileSync(join(dir, `${name}.json`), JSON.stringify([...earlier, verdict]))
    say(lineOf(name, [...earlier, verdict]))
  }
}

/** A suite that held after a failure says so: it may have a race. */
export function lineOf(name: string, verdicts: readonly Verdict[]): string {
  const last = verdicts.at(-1)
  if (last === undefined) return `${name}: waits`
  const failures = verdicts.slice(0, -1).filter(({ outcome }) => outcome === 'FAILED').length
  const before = failures === 0 ? '' : ` after ${failures} failed ${failures === 1 ? 'run' : 'runs'}`
  return `${name}: ${last.outcome}${before} (${last.seconds} s): ${last.said}`
}

async function run(args: readonly string[], log: string): Promise<Verdict> {
  const startedMs = performance.now()
  const file = openSync(log, 'w')
  const child = spawn(process.execPath, args, { stdio: ['ignore', file, file], timeout: scaled(LIMIT_MS) })
  closeSync(file)
  const [code] = (await once(child, 'exit')) as [number | null]
  const lines = readFileSync(log, 'utf8')
    .split('\n')
    .filter((line) => TELLING.test(line))
    .slice(-SAID.lines)
  const isSkipped = NOT_RUN.test(lines.at(-1) ?? '')
  return {
    outcome: isSkipped ? 'not run' : code === 0 ? 'held' : 'FAILED',
    seconds: Math.round((performance.now() - startedMs) / 1_000),
    said: lines.map((line) => line.trim().slice(0, SAID.lineLength)).join(' / '),
  }
}
