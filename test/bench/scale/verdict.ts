/** Turns the measurements of the scale benchmark into rows, and checks them against its thresholds. */
import { PAGE_BYTES } from '#store/lmdb/data-file.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import type { Measured } from './phases.ts'

/** From the smallest state to any larger one. */
const GROWTH_MAX = 1.5
const PAGES_PER_READ_MAX = 1.5

export interface Result extends Measured {
  /** The size of the state in millions of accounts and slots. */
  readonly size: number
}

/** Returns a row in which CPU time, bytes and pages are those of one entry, read or block. */
export function rowOf(result: Result): BenchRow {
  const { phase, size, unit, count, diskBytes, firstResponseSeconds } = result
  return {
    what: phase,
    server: `${size} M`,
    per: unit,
    us: (1e6 * result.cpuSeconds) / count,
    'written bytes': result.writtenBytes / count,
    'pages read': pagesRead(result),
    'anonymous MB': Math.round(result.anonymousBytes / 1e6),
    'in all s': result.seconds,
    ...(diskBytes !== undefined && { 'disk bytes': diskBytes / count }),
    ...(firstResponseSeconds !== undefined && { 'first response s': firstResponseSeconds }),
  }
}

/** Describes every threshold that the results exceed. A figure that is not a number exceeds its threshold. */
export function violationsOf(results: readonly Result[]): string[] {
  return results.flatMap((result) => {
    const [smallest = result] = results
      .filter(({ phase }) => phase === result.phase)
      .sort((a, b) => a.size - b.size)
    const growth = (name: string, of: (one: Result) => number) => ({
      what: `${name}, divided by that at ${smallest.size} M,`,
      value: of(result) / of(smallest),
      max: GROWTH_MAX,
    })
    const checks = [growth('anonymous memory', ({ anonymousBytes }) => anonymousBytes)]
    if (result.unit === 'entry')
      checks.push(growth('what it writes for each entry', ({ writtenBytes, count }) => writtenBytes / count))
    if (result.unit === 'read')
      checks.push({
        what: 'the number of pages for each read',
        value: pagesRead(result),
        max: PAGES_PER_READ_MAX,
      })
    return checks
      .filter(({ value, max }) => !(value <= max))
      .map(
        ({ what, value, max }) =>
          `${result.phase} at ${result.size} M: ${what} is ${value.toFixed(2)}, above ${max}`,
      )
  })
}

function pagesRead({ readBytes, count }: Result): number {
  return readBytes / PAGE_BYTES / count
}
