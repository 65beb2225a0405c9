/** Measures the trace of a random transaction in a block that nobody has traced, which no cache can serve. */
import type { Hex } from '#base/lib/bytes.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'
import type { Chain } from './bed.ts'
import { measureCpu, sendAll, sendUntilWarm } from './cpu.ts'
import { bodyOf, CALL_TRACER } from './requests.ts'
import { type ChainPlan, reportRows, Rig } from './rig.ts'

/** A round has one request for each of its new blocks. */
const ROUND_BLOCKS = 12
const CONNECTIONS = 4
const WARM_UP = { blocks: 8, cpuMs: 6_000 }
/** No cache holds struct logs, so each of these requests takes the way of a block's first one to its transaction. */
const STRUCT_LOGGER = { limit: 1 }

export async function measureRandomTraces(what: string, chain: Chain, plan: ChainPlan): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.startChain(what, { ...plan, chain }, stack)
  let transactionsByBlock: Hex[][] = []
  const nextBlocks = async (count: number): Promise<void> => {
    await rig.nextBlock(count)
    transactionsByBlock = await Promise.all(
      rig.deployment.blocks.slice(-count).map((block) => hashesIn(rig, block)),
    )
  }
  const draw = (options: object): string[] =>
    transactionsByBlock.map((hashes) => bodyOf(['debug_traceTransaction', rig.prng.pick(hashes), options]))

  plan.log('warming up')
  await nextBlocks(WARM_UP.blocks)
  await sendUntilWarm(rig.drovers, () => [CALL_TRACER, STRUCT_LOGGER].flatMap(draw), WARM_UP.cpuMs)
  await sendAll(rig.geth, draw(CALL_TRACER), CONNECTIONS)

  const results = await measureCpu(rig.servers, {
    what,
    rounds: plan.rounds,
    warmUpRounds: 0,
    turnsPerRound: 1,
    connections: CONNECTIONS,
    beforeRound: () => nextBlocks(ROUND_BLOCKS),
    draw: () => draw(CALL_TRACER),
  })
  await rig.checkNodeUnused()
  return reportRows(results, plan.log)
}

async function hashesIn({ deployment }: Rig, { hash }: BuiltBlock): Promise<Hex[]> {
  const block = await deployment.node.rpc('eth_getBlockByHash', hash, false)
  return (block as { transactions: Hex[] }).transactions
}
