/** Measures a reth's CPU time for each block that it imports, alone and beside clusters without rules. */
import assert from 'node:assert/strict'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'
import { type Follower, RethChain } from '#test/e2e/execution-clients/reth-chain.ts'

const TRANSACTIONS = 100
/** reth writes its database every few blocks, so a turn has several. */
const BLOCKS_PER_TURN = 6

/** The options of each cluster. The first has the defaults. */
const CLUSTERS = {
  'with the local trie': {},
  'with the local trie, without portable calls': { DROVER_PORTABLE_CALLS: 'off' },
  'without the local trie and portable calls': { DROVER_PORTABLE_CALLS: 'off', DROVER_LOCAL_PROVING: 'off' },
} as const

/** Returns the rows, and the ratio and the proofs for each block of the cluster that has the default flags. */
export async function measureBlocks({
  rounds,
  log,
}: {
  readonly rounds: number
  readonly log: (line: string) => void
}) {
  await using stack = new AsyncDisposableStack()
  const chain = await RethChain.start(stack)

  log('starting the nodes, and waiting for the local tries')
  const followers: Follower[] = [await chain.addFollower()]
  for (const clusterEnv of Object.values(CLUSTERS)) followers.push(await chain.addFollower({ clusterEnv }))
  await chain.untilProvingLocally(followers.slice(1, 3))

  const cpuMs = followers.map((): number[] => [])
  const before = await Promise.all(followers.map((follower) => follower.callsByMethod()))
  for (let round = 0; round < rounds; round++) {
    const blocks: BuiltBlock[] = []
    for (let i = 0; i < BLOCKS_PER_TURN; i++) blocks.push(await chain.build(TRANSACTIONS))

    const turns = await takeTurns(round, followers, (follower) => importBlocks(follower, blocks))
    for (const [i, ms] of turns.entries()) cpuMs[i]?.push(ms / BLOCKS_PER_TURN)
    log(`ms for a block: ${turns.map((ms) => Math.round(ms / BLOCKS_PER_TURN)).join(', ')}`)
  }

  const rows: (BenchRow & { readonly ratio: number; readonly proofsPerBlock: number })[] = []
  for (const [i, server] of ['alone', ...Object.keys(CLUSTERS)].entries()) {
    const after = await (followers[i] as Follower).callsByMethod()
    const perBlock = (method: string): number =>
      ((after.get(method) ?? 0) - (before[i]?.get(method) ?? 0)) / (rounds * BLOCKS_PER_TURN)
    assert.ok(
      i === 0 || perBlock('eth_getBlockByHash') > 0,
      "the node's metrics do not count the master's calls",
    )

    const figures = cpuMs[i] as number[]
    rows.push({
      what: `a block of ${TRANSACTIONS} transactions`,
      server,
      nodeMs: Math.round(median(figures)),
      ...ratioOf(figures, cpuMs[0] as number[]),
      proofsPerBlock: perBlock('eth_getProof'),
      callsPerBlock: perBlock('eth_call'),
      witnessesPerBlock: perBlock('debug_executionWitness') + perBlock('debug_executionWitnessByBlockHash'),
    })
  }

  const { ratio, proofsPerBlock } = rows[1] ?? assert.fail('the default cluster has no row')
  return { rows, ratio, proofs: proofsPerBlock }
}

/** Returns the node's CPU time for the blocks. Each is served by the cluster before the next one arrives. */
async function importBlocks(follower: Follower, blocks: readonly BuiltBlock[]): Promise<number> {
  const pids = [follower.node.pid as number]
  const cpuMs = startCpuMeter(pids)
  for (const block of blocks) {
    await follower.importBlock(block)
    await follower.untilServed(block)
    await untilIdle(pids)
  }
  return cpuMs()
}
