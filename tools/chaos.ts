/**
 * `npm run test:chaos -- NAME… [flags]`: runs faults against real processes, and prints a line for each
 * (docs/internals/chaos.md). A name is `all`, a scenario, a table, a fault or `TABLE/FAULT`.
 *   --day N     runs only those that the nightly job has on that day
 *   --seed N    repeats what an earlier run has drawn
 *   --full      uses more requests, blocks and drawn faults
 *   --logs DIR  keeps the logs there, also if every check holds
 *   --list      prints the faults instead of running them
 *
 * The exit code is 1 if a check has failed, and otherwise 3 if this machine cannot run some of the faults.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { FaultTable } from '#test/chaos/chaos.ts'
import { exitWithError, integerFlag, readNamesAndFlags } from './lib/flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'

const VIOLATIONS_SHOWN = 20

const { names, flags } = readNamesAndFlags('test:chaos', {
  day: { type: 'string' },
  seed: { type: 'string' },
  full: { type: 'boolean' },
  logs: { type: 'string' },
  list: { type: 'boolean' },
})
const seed = integerFlag(flags, 'seed', Math.floor(Date.now() / 1_000), 0)
process.env['DROVER_MIN_FREE_DISK'] ??= '0' // as in tools/test.ts
if (flags.full) process.env['TEST_DROVER_SIZE'] = 'full'
// These read the size as they load.
const { runTable } = await import('#test/chaos/run-table.ts')
const { SCENARIOS, tablesOfDay } = await import('#test/chaos/scenarios.ts')
const tables = selectTables()

if (flags.list) {
  for (const { name, faults } of tables)
    for (const fault of faults) console.log(`${scenarioOf(name)}: ${name}/${fault}`)
} else {
  // Exit normally on a signal, so that child processes are stopped too.
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
  await startProcessesFromBundle()
  process.exit(await runTables())
}

function selectTables(): FaultTable[] {
  const all = Object.values(SCENARIOS).flat()
  const namesOf = (table: string, fault: string) => [
    'all',
    scenarioOf(table),
    table,
    fault,
    `${table}/${fault}`,
  ]
  const known = all.flatMap(({ name, faults }) => faults.flatMap((fault) => namesOf(name, fault)))
  if (names.length === 0 && flags.list) names.push('all')
  const unknown = names.length === 0 ? 'nothing' : names.find((name) => !known.includes(name))
  if (unknown !== undefined) {
    const scenarios = Object.keys(SCENARIOS).join(', ')
    exitWithError('test:chaos', `expected all, ${scenarios}, or a name that --list prints, got ${unknown}`)
  }
  const isNamed = (table: string, fault: string) => namesOf(table, fault).some((name) => names.includes(name))
  const selected = (flags.day === undefined ? all : tablesOfDay(integerFlag(flags, 'day', 0, 0)))
    .map((table) => ({ ...table, faults: table.faults.filter((fault) => isNamed(table.name, fault)) }))
    .filter(({ faults }) => faults.length > 0)
  return selected.length > 0
    ? selected
    : exitWithError('--day', `none of these faults runs on day ${flags.day}: omit --day`)
}

function scenarioOf(table: string): string {
  return Object.entries(SCENARIOS).find(([, all]) => all.some(({ name }) => name === table))?.[0] ?? ''
}

/** Returns the exit code. */
async function runTables(): Promise<number> {
  const keepsLogs = flags.logs !== undefined
  const dir = resolve(flags.logs ?? mkdtempSync(join(tmpdir(), 'drover-chaos-')))
  mkdirSync(dir, { recursive: true })
  // In UTC, like the logs.
  const log = (line: string): void => console.log(`     ${new Date().toISOString().slice(11, 19)} ${line}`)
  const repeats = new Set<string>()
  const counts = { passed: 0, failed: 0, skipped: 0 }
  console.log(`seed ${seed}; the logs are in ${dir}`)
  for (const table of tables) {
    const missing = table.missing?.()
    if (missing !== undefined) {
      console.log(`skip ${table.name}: ${missing}`)
      counts.skipped += table.faults.length
      continue
    }
    log(`starting ${table.name}`)
    for await (const { step, faults, violations, seconds } of runTable(table, {
      seed,
      dir,
      log,
      keepsLogs,
    })) {
      const hasFailed = violations.length > 0
      console.log(`${hasFailed ? 'FAIL' : 'ok  '} ${table.name}/${step} (${seconds} s)`)
      for (const violation of violations.slice(0, VIOLATIONS_SHOWN)) console.log(`       ${violation}`)
      if (hasFailed) for (const fault of faults) repeats.add(`${table.name}/${fault}`)
      counts[hasFailed ? 'failed' : 'passed']++
    }
  }
  if (repeats.size > 0) {
    const words = [...repeats, `--seed ${seed}`, ...(flags.full ? ['--full'] : [])]
    console.log(`\nThe logs are in ${dir}. To repeat the failures: npm run test:chaos -- ${words.join(' ')}`)
  } else if (!keepsLogs) rmSync(dir, { recursive: true })
  console.log(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped`)
  if (counts.failed > 0) return 1
  return counts.skipped > 0 ? 3 : 0
}
