/**
 * `npm run test:chaos -- SCENARIO [--quick] [--json] [--flag value …]`: runs test/chaos/SCENARIO.chaos.ts, or all
 * scenarios.
 *
 * Each scenario prints a line with its verdict and a line of JSON with its counts; with --json, only the
 * latter goes to standard output. A scenario that needs a
 * missing program is skipped with a message. The exit code is 1 if a check failed, and 3 if no scenario ran.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { ChaosScenario, ChaosReport } from '#test/chaos/chaos.ts'
import { readSubcommandFlags } from './flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'

/** Maximum number of violations to print. */
const SHOWN_MAX = 20

process.env['DROVER_MIN_FREE_DISK'] ??= '0' // as in tools/test.ts

const dir = join(import.meta.dirname, '..', 'test', 'chaos')
const names = readdirSync(dir).flatMap((file) => (file.endsWith('.chaos.ts') ? [file.slice(0, -9)] : []))

const [selected, ...args] = process.argv.slice(2)
if (selected === undefined || (selected !== 'all' && !names.includes(selected))) {
  console.error(
    `usage: npm run test:chaos -- SCENARIO [--quick] [--json] [--help] [--flag value …]; SCENARIO is all, or one of: ${names.join(', ')}`,
  )
  process.exit(2)
}

const load = async (name: string): Promise<ChaosScenario> =>
  ((await import(join(dir, `${name}.chaos.ts`))) as { scenario: ChaosScenario }).scenario
// Flags belong to individual scenarios, so `all` accepts none.
const known = {
  names: selected === 'all' ? [] : (await load(selected)).flags,
  switches: ['quick', 'json'],
} as const
const { switches, flags } = readSubcommandFlags(`test:chaos ${selected}`, known, args)
const printText = switches.has('json') ? console.error : console.log
const scenarios: ChaosScenario[] = []
for (const name of selected === 'all' ? names : [selected]) scenarios.push(await load(name))
for (const scenario of scenarios) scenario.checkFlags?.({ quick: switches.has('quick'), flags })

// Exit normally on a signal, so that child processes are stopped too.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))

await startProcessesFromBundle()
let isPassing = true
let hasRun = false
for (const scenario of scenarios) {
  const { name } = scenario
  const missing = scenario.missing?.(flags)
  if (missing !== undefined) {
    printText(`chaos ${name}: not run, ${missing}`)
    console.log(JSON.stringify({ chaos: name, ran: false, missing: [missing] }))
    continue
  }
  console.error(`${name}: ${scenario.summary}`)
  const started = performance.now()
  const report = await scenario.run({
    quick: switches.has('quick'),
    flags,
    log: (line) => console.error(`  ${line}`),
  })
  print(name, report, (performance.now() - started) / 1_000)
  hasRun = true
  isPassing &&= report.violations.length === 0
}
process.exit(!hasRun ? 3 : isPassing ? 0 : 1)

function print(
  name: string,
  { verdict, violations, counts, totals, missing = [] }: ChaosReport,
  seconds: number,
): void {
  for (const violation of violations.slice(0, SHOWN_MAX)) printText(`  violated: ${violation}`)
  for (const one of missing) printText(`  missing here: ${one}`)
  const outcome = violations.length === 0 ? 'held' : `FAILED (${violations.length} violations)`
  printText(`chaos ${name}: ${outcome}: ${verdict} (${Math.round(seconds)} s)`)
  const shown = violations.slice(0, SHOWN_MAX)
  console.log(
    JSON.stringify({
      ...totals,
      chaos: name,
      ran: true,
      ok: violations.length === 0,
      counts,
      missing,
      violations: shown,
    }),
  )
}
