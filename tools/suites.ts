/**
 * `npm run suites -- [PREFIX…] [flags]`: runs the suites whose names start with a prefix, or all of them, least
 * recently passed first (docs/internals/testing.md#suites). Verdicts and logs are kept in .suites/.
 *   --minutes N   runs only what fits into N minutes
 *   --since DATE  leaves out the suites that have passed since then
 *   --list        prints the latest verdicts instead of running anything
 *
 * The exit code is 0 if all selected suites pass, apart from those for which the time did not suffice.
 */
import { execFileSync } from 'node:child_process'
import { TEST_DATA } from '#test/support/prerequisites.ts'
import { exitWithError, numberFlag, readFlags } from './flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'
import { lineOf, passedAtMs, runSuites } from './suites/run.ts'
import { allSuites } from './suites/table.ts'

const DIR = '.suites'

const args = process.argv.slice(2)
const isPrefix = (arg: string, i: number): boolean =>
  !arg.startsWith('-') && !['--minutes', '--since'].includes(args[i - 1] ?? '')
const prefixes = args.filter(isPrefix)
const flags = readFlags(
  'suites',
  { minutes: { type: 'string' }, since: { type: 'string' }, list: { type: 'boolean' } },
  args.filter((arg, i) => !isPrefix(arg, i)),
)
const budgetSeconds = 60 * numberFlag(flags, 'minutes', Infinity)
const sinceMs = flags.since === undefined ? Infinity : Date.parse(flags.since)
if (Number.isNaN(sinceMs)) exitWithError('--since', `expected a date such as 2027-01-31, got ${flags.since}`)

const all = allSuites()
for (const prefix of prefixes)
  if (!all.some(({ name }) => name.startsWith(prefix)))
    exitWithError('suites', `no suite starts with ${prefix}; --list prints their names`)
const suites = all
  .filter(({ name }) => prefixes.length === 0 || prefixes.some((prefix) => name.startsWith(prefix)))
  .filter(({ name }) => passedAtMs(DIR, name) < sinceMs)

if (flags.list) for (const { name } of suites) console.log(lineOf(DIR, name))
else await runSelected()

async function runSelected(): Promise<void> {
  if (TEST_DATA === undefined)
    exitWithError('suites', 'set DROVER_TEST_DATA to the test data directory (docs/internals/testing.md)')
  await startProcessesFromBundle()
  process.env['DROVER_TEST_REQUIRE'] ??=
    'data,geth,tracer-vectors,anvil,kafka,etcd,chromium,prometheus,haproxy,old-geth,lodestar,op-geth,op-revm,bsc,coreth,s3,libraries'
  const commit = execFileSync('git', ['describe', '--always', '--dirty'], { encoding: 'utf8' }).trim()
  const interrupted = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => interrupted.abort())
  const { signal } = interrupted
  const verdicts = await runSuites(suites, { dir: DIR, commit, budgetSeconds, signal, print: console.log })
  const count = (wanted: string): number => verdicts.filter(({ outcome }) => outcome === wanted).length
  const [passed, failed, notRun] = [count('passed'), count('FAILED'), count('not run')]
  const left = suites.length - passed - failed - notRun
  console.log(`${passed} passed, ${failed} failed, ${notRun} lack a program, ${left} left for another run`)
  process.exitCode = failed + notRun > 0 || signal.aborted ? 1 : 0
}
