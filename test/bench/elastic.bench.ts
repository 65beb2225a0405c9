/** Measures what it costs to add capacity. Each figure is a ratio from one interleaved run. */
import type { Bench } from './bench.ts'
import { measureSnapshotCost } from './elastic-snapshot.ts'

export const bench: Bench = {
  name: 'elastic',
  summary: 'a snapshot after 1 % of the state has changed, against a fully checked one',
  flags: [],
  async run({ quick }) {
    const snapshot = await measureSnapshotCost({ isQuick: quick })
    return { rows: [{ what: 'snapshot', server: 'replica', ratio: snapshot }], headline: { snapshot } }
  },
}
