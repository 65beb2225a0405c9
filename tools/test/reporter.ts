/** A `node:test` reporter that sends each result to the test runner (test.ts) as a JSON line on descriptor 3. */
import { readFileSync, writeSync } from 'node:fs'
import type { TestEvent } from 'node:test/reporters'
import { inspect } from 'node:util'

export type Report =
  | { readonly kind: 'passed'; readonly name: string }
  | { readonly kind: 'skipped'; readonly name: string; readonly reason: string }
  | { readonly kind: 'failed'; readonly name: string; readonly cause: string }
  | { readonly kind: 'diagnostic'; readonly message: string }
  | { readonly kind: 'usage'; readonly cpuSeconds: number }
  | { readonly kind: 'endOfFile' }

/** The name of the empty test that process.ts runs after the tests of each file. */
export const END_OF_FILE = '<end of file>'

const RUNNER_FD = 3
/** The unit of times in /proc, USER_HZ. */
const TICKS_PER_SECOND = 100
const CAUSES_MAX = 4
/** Node's totals for one process. The runner counts for itself. */
const TOTALS = /^(tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+$/

/** Forwards the results in `events`, and prints nothing. */
export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of events) {
    const report = reportOf(event)
    if (report?.kind === 'endOfFile') send(usage())
    if (report !== undefined) send(report)
  }
  send(usage()) // an `after` hook may have ended more child processes
  yield ''
}

function send(report: Report): void {
  writeSync(RUNNER_FD, `${JSON.stringify(report)}\n`)
}

/** Reports the CPU time of this process so far. On Linux it includes the child processes that have exited. */
function usage(): Report {
  const { user, system } = process.cpuUsage()
  const stat = process.platform === 'linux' ? readFileSync('/proc/self/stat', 'utf8') : ''
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const [childUser = 0, childSystem = 0] = fields.slice(13, 15).map(Number)
  return { kind: 'usage', cpuSeconds: (user + system) / 1e6 + (childUser + childSystem) / TICKS_PER_SECOND }
}

function reportOf({ type, data }: TestEvent): Report | undefined {
  if (type === 'test:diagnostic')
    return TOTALS.test(data.message) ? undefined : { kind: 'diagnostic', message: data.message }
  if (type !== 'test:pass' && type !== 'test:fail') return undefined
  const { name, skip } = data
  if (name === END_OF_FILE) return { kind: 'endOfFile' }
  if (type === 'test:fail') {
    const { error } = data.details
    // The failed subtests have already been reported with their own causes.
    if ('failureType' in error && error.failureType === 'subtestsFailed') return undefined
    return { kind: 'failed', name, cause: withCauses(error.cause ?? error) }
  }
  if (skip !== undefined && skip !== false)
    return { kind: 'skipped', name, reason: skip === true ? 'not supported on this platform' : skip }
  return data.details.type === 'suite' ? undefined : { kind: 'passed', name }
}

/** Formats an error and its causes, without Node's own stack frames. Many tests wrap an error to attach a log. */
function withCauses(reason: unknown, depth = 0): string {
  if (!(reason instanceof Error)) return typeof reason === 'string' ? reason : inspect(reason)
  const text = (reason.stack ?? reason.message).replace(/\n +at .*\bnode:.*/g, '')
  if (reason.cause === undefined || depth === CAUSES_MAX) return text
  return `${text}\ncaused by ${withCauses(reason.cause, depth + 1)}`
}
