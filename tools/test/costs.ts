/**
 * The recorded cost of each test file, which the runner's `--record` writes. The runner starts the longest files
 * first.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'

export interface Cost {
  readonly seconds: number
  /** Includes child processes on Linux. */
  readonly cpuSeconds: number
}

/** By path from the repository root. */
export type Costs = ReadonlyMap<string, Cost>

const COSTS_FILE = 'test/costs.tsv'
/** Faster files are left out, because they do not affect any schedule. */
const SECONDS_MIN = 2

/** Reads the recorded costs. */
export function readCosts(path = COSTS_FILE): Costs {
  const rows = existsSync(path) ? readFileSync(path, 'utf8').trimEnd().split('\n').slice(1) : []
  return new Map(
    rows.map((row) => {
      const [seconds, cpuSeconds, file = ''] = row.split('\t')
      return [file, { seconds: Number(seconds), cpuSeconds: Number(cpuSeconds) }]
    }),
  )
}

/** Replaces the recorded costs of the measured files, and drops those of deleted files. */
export function recordCosts(measured: Costs, path = COSTS_FILE): void {
  const rows = [...new Map([...readCosts(path), ...measured])]
    .filter(([file, { seconds }]) => seconds >= SECONDS_MIN && existsSync(file))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([file, { seconds, cpuSeconds }]) => `${Math.round(seconds)}\t${Math.round(cpuSeconds)}\t${file}\n`)
  writeFileSync(path, ['seconds\tcpu\tfile\n', ...rows].join(''))
}

/** Estimates how long the files take one after the other. */
export function secondsOf(files: readonly string[], costs: Costs): number {
  return files.reduce((sum, file) => sum + (costs.get(file)?.seconds ?? SECONDS_MIN / 4), 0)
}
