/**
 * Benchmark: the size and the cost of sealed state history. A real chain compares a cluster with an archive geth, and
 * synthetic blocks supply mainnet's mix of changes and a long history.
 *
 *   --only PART,…  some of: archive, mainnet, age
 *   --rounds N     the measured rounds of each part (default: 5)
 */
import '#test/support/wasm.ts'
import { integerFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { measureAge } from './history/age.ts'
import { measureArchive } from './history/archive.ts'
import { measureMainnet } from './history/mainnet.ts'

const PARTS = { archive: measureArchive, mainnet: measureMainnet, age: measureAge }

export const bench: Bench = {
  name: 'history',
  summary: 'sealed state history vs. an archive geth, and vs. applying it from the feed',
  flags: ['only', 'rounds'],
  async run({ quick, flags, log }) {
    const rounds = integerFlag(flags, 'rounds', 5)
    const rows: BenchRow[] = []
    const headline: Record<string, number> = {}

    for (const [name, measure] of Object.entries(PARTS)) {
      if (flags['only']?.split(',').includes(name) === false) continue
      const part = await measure({ quick, rounds, log })
      for (const row of part.rows) log(JSON.stringify(row))
      rows.push(...part.rows)
      for (const [figure, value] of Object.entries(part.headline))
        headline[figure] = Number(value.toPrecision(3))
    }
    return { rows, headline }
  },
}
