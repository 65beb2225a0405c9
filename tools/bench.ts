/**
 * `npm run bench -- NAME [--quick] [--json] [--flag value …]`: runs test/bench/NAME.bench.ts and prints its
 * results. --json adds a last line of JSON.
 */
import './lib/find-test-data.ts'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Bench, BenchRow } from '#test/bench/bench.ts'
import { readSubcommandFlags } from './lib/flags.ts'
import { startProcessesFromBundle } from './release/bundle.ts'

const dir = join(import.meta.dirname, '..', 'test', 'bench')
const names = readdirSync(dir).flatMap((file) => (file.endsWith('.bench.ts') ? [file.slice(0, -9)] : []))

const [name, ...args] = process.argv.slice(2)
if (name === undefined || !names.includes(name)) {
  console.error(
    `usage: npm run bench -- NAME [--quick] [--json] [--help] [--flag value …]; NAME is one of: ${names.join(', ')}`,
  )
  process.exit(2)
}

// Exit normally on a signal, so that the benchmark's child processes are stopped too. The handler stays, because
// `timeout` and npm deliver a signal twice, and the second must not interrupt the cleanup.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => process.exit(130))

const { bench } = (await import(join(dir, `${name}.bench.ts`))) as { bench: Bench }
const known = { names: bench.flags, switches: ['quick', 'json'] } as const
const { switches, flags } = readSubcommandFlags(`bench ${name}`, known, args)
console.error(`${bench.name}: ${bench.summary}`)
process.env['DROVER_FOLLOW_NODE'] ??= 'never' // a node must not answer for the replicas
await startProcessesFromBundle()
const {
  rows,
  more,
  headline,
  violations = [],
} = await bench.run({
  quick: switches.has('quick'),
  flags,
  log: (line) => console.error(line),
})
print(rows)
if (switches.has('json')) {
  console.log(JSON.stringify({ bench: bench.name, rows, ...more }))
  if (headline !== undefined) console.log(JSON.stringify({ bench: bench.name, ...headline }))
}
for (const violation of violations) console.error(`failed: ${violation}`)
if (violations.length > 0) process.exitCode = 1

/** Prints an aligned Markdown table, with a column for each measurement that appears in any row. */
function print(all: readonly BenchRow[]): void {
  const columns = [...new Set(all.flatMap((row) => Object.keys(row)))]
  const cells = all.map((row) =>
    columns.map((column) => {
      const value = row[column]
      return typeof value === 'number' ? String(Math.round(value * 100) / 100) : (value ?? '')
    }),
  )
  const widths = columns.map((column, i) =>
    Math.max(column.length, ...cells.map((row) => String(row[i]).length)),
  )
  const rule = widths.map((width) => '-'.repeat(width))
  for (const row of [columns, rule, ...cells])
    console.log(`| ${row.map((cell, i) => String(cell).padEnd(widths[i] ?? 0)).join(' | ')} |`)
}
