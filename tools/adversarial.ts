/**
 * `node tools/adversarial.ts --blocks 1000 [--seed N] [--fork FORK] [--out DIR]`: a randomised test
 * of block execution.
 *
 * It builds a random chain on its own geth, mixing all the difficult kinds of state change. Drover executes
 * each block and compares the result with the header (state root, receipts root, requests hash, gas and
 * bloom), and its proofs with geth's. The sources `walk` and `hints` must find the same changes, and must not accept
 * others from a lying proxy or peer. A failure reports the seed, the block and its contents. --out saves the
 * chain as chain.rlp and genesis.json.
 */
import { runAdversarial } from '#test/e2e/geth/adversarial/run.ts'
import { DEVNET_FORKS } from '#test/e2e/geth/devnet.ts'
import { choiceFlag, readFlags, integerFlag } from './lib/flags.ts'

const values = readFlags('adversarial', {
  blocks: { type: 'string', default: '1000' },
  seed: { type: 'string', default: '1' },
  fork: { type: 'string', default: 'osaka' },
  out: { type: 'string' },
})
const fork = choiceFlag(values, 'fork', DEVNET_FORKS) ?? 'osaka'
const outcome = await runAdversarial({
  blocks: integerFlag(values, 'blocks', 1_000),
  seed: integerFlag(values, 'seed', 1, 0),
  fork,
  ...(values.out !== undefined && { out: values.out }),
  onBlock(number) {
    if (number % 100 === 0) console.log(`${number} blocks`)
  },
})
const rare = [...outcome.vectors].sort(([, a], [, b]) => a - b)[0]
console.log(
  `${outcome.blocks} blocks of ${fork}, ${outcome.transactions} transactions (${outcome.failedTransactions} failed), ` +
    `${outcome.mgas.toFixed(0)} Mgas, ${outcome.requests} requests, ${outcome.vectors.size} vectors, each at least ${rare?.[1]} times, ` +
    `${outcome.proofs} accounts' proofs: all equal`,
)
console.table(Object.fromEntries(outcome.sources))
