/**
 * Measures what a cluster without rules costs a reth on its default flags, which `DROVER_RETH` names. A geth builds blocks
 * of 100 transactions, and two reth nodes import them in turn: one alone, and one beside the cluster.
 *
 * - `block_cost` is the node's CPU time for a block, with a master that has its local trie, divided by that alone. It
 *   includes the probe of each block for portable calls. A row shows it without that, and another without the trie.
 * - `proofs` is the number of calls of `eth_getProof` for each block, by the node's own metrics.
 * - `copy` is the CPU time of all processes for the full state from the node's file, divided by that from geth by snap/1.
 */
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { measureBlocks } from './reth/blocks.ts'
import { measureCopy } from './reth/copy.ts'

export const bench: Bench = {
  name: 'reth',
  summary: "a reth's CPU time beside a master without rules vs. alone, and the copy of its state vs. snap/1",
  flags: ['rounds'],
  async run({ quick, flags, log }) {
    const missing =
      process.platform === 'linux'
        ? needs('geth', 'reth-binary').skip
        : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench reth', missing)

    // Turn the self-check off, because its calls would count as the node's CPU time.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'
    const blocks = await measureBlocks({ rounds: integerFlag(flags, 'rounds', quick ? 5 : 15), log })
    const copy = await measureCopy({ quick, log })

    const rounded = (figure: number): number => Number(figure.toFixed(3))
    return {
      rows: [...blocks.rows, ...copy.rows],
      headline: {
        block_cost: rounded(blocks.ratio),
        proofs: rounded(blocks.proofs),
        copy: rounded(copy.ratio),
      },
    }
  },
}
