/** The rig of power cuts: machines lose power, and with it every write that was not synced (test/chaos/README.md#power-cuts). */
import assert from 'node:assert/strict'
import { type Context, type FaultTable, servicesOf, type Stack } from '#test/chaos/chaos.ts'
import { missingForNetwork } from '#test/chaos/hosts/network.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { PowerCluster } from './cluster.ts'
import { drawCuts, needsNewCluster } from './cuts.ts'
import { missingForDisk } from './disk.ts'
import { runGapTrial } from './gap.ts'
import { runTrial } from './trial.ts'

export function powerTable(stack: Stack): FaultTable {
  return {
    name: `power-${stack}`,
    faults: drawCuts(stack).map(({ name }) => name),
    minutes: 11,
    missing: () => missingForNetwork() ?? missingForDisk() ?? needs('geth', ...servicesOf(stack)).skip,
    async start(first, { seed, dir, ends, log }) {
      const cuts = drawCuts(`${stack} ${seed}`)
      const cutOf = (name: string) => cuts.find((cut) => cut.name === name) ?? assert.fail(name)
      const stateSync = cutOf(first).moment === 'sync' ? 'slow' : 'fast'
      const cluster = await PowerCluster.start({ stack, dir, stateSync }, ends)
      return {
        accepts: (name) => stateSync === 'fast' && !needsNewCluster(cutOf(name)),
        async inject(name) {
          const { summary, violations } = await runTrial(cutOf(name), cluster)
          log(`${name}: ${summary}`)
          return violations
        },
      }
    },
  }
}

/** Stops a cluster while a hundredth of the state changes. It may fetch a tenth. */
export async function stopForLong({ log }: Context): Promise<void> {
  const keys = sized(120_000, 480_000)
  const { fetchedKeys } = await runGapTrial({ keys, trie: 'master', log })
  const summary = `fetched ${fetchedKeys} of ${keys} accounts and slots`
  log(summary)
  assert.ok(fetchedKeys <= keys / 10, summary)
}
