/** The figures with which `workload --json` ends: the CPU time of all serving processes ÷ geth's. */
import type { BenchRow } from '#test/bench/bench.ts'
import { LOADS } from './requests.ts'
import { DROVER } from './rig.ts'
import { CELLS } from './saturation.ts'

/** Each figure is the highest ratio among its rows. */
const FIGURES: Record<string, readonly string[]> = {
  mix: ['mix'],
  calls: ['calls'],
  calls_mainnet: ['mainnetCalls'],
  balance: ['balance'],
  balance_of: ['balanceOf'],
  receipt: ['receipt'],
  block_receipts: ['blockReceipts'],
  logs_token: ['logsToken'],
  trace_random: ['randomTrace'],
  worst: [...LOADS, 'mainnetCalls', 'randomTrace'],
  saturated: CELLS.map(({ name }) => name),
}

/** Returns the figures of which at least one row has been measured. */
export function figuresOf(rows: readonly BenchRow[]): Record<string, number> {
  const figures: Record<string, number> = {}
  for (const [figure, names] of Object.entries(FIGURES)) {
    const ratios = names.flatMap((name) => ratioAt(rows, DROVER, name) ?? [])
    if (ratios.length > 0) figures[figure] = Number(Math.max(...ratios).toFixed(3))
  }
  return figures
}

export function ratioAt(rows: readonly BenchRow[], server: string, what: string): number | undefined {
  return rows.find((row) => row.server === server && row.what === what)?.['ratio'] as number | undefined
}
