/**
 * The test bed for large blocks. It has the state and the traffic of the workload's small bed, but a high gas limit and
 * no history. Two branches with the same transactions follow its head: one under Osaka, and one under Amsterdam.
 */
import { hash } from 'node:crypto'
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Hex } from '#lib/bytes.ts'
import { fetchArtifacts, PACKAGES } from '#test/bench/workload/artifacts.ts'
import { addNode, saveDatabase } from '#test/bench/workload/bed.ts'
import { ChainBuilder, produce } from '#test/bench/workload/chain.ts'
import { writeGenesis } from '#test/bench/workload/genesis.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { type BuiltBlock, Devnet, genesisJson, toHex } from '#test/e2e/geth/devnet.ts'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, WORKLOAD_BEDS } from '#test/support/prerequisites.ts'

/** Raise it with every change to the code that builds this bed. */
const RECIPE_VERSION = 1
const HOLDERS = 50_000
/** The number of transactions in each block of a round. */
export const ROUND = [200, 200, 200, 3_000]
export const ROUNDS_MAX = 6
const BLOCK_GAS_LIMIT = 2_000_000_000
/** Amsterdam charges for new state (EIP-8037), so even a payment may need more than 21,000 gas. */
const TRANSACTION_GAS = 2_000_000n
/** Later than any block of the Osaka branch. */
const AMSTERDAM_AFTER_SECONDS = 100_000

export interface LargeBlockBed {
  /** Has `genesis.json`, and geth's data directory `node0`. */
  readonly dir: string
  /** The blocks of the data directory, for other execution clients. */
  readonly setupBlocks: readonly BuiltBlock[]
  /** Each has an empty block, and then `ROUNDS_MAX` rounds. */
  readonly branches: Readonly<Record<'osaka' | 'amsterdam', readonly BuiltBlock[]>>
}

/** Returns the bed, and builds it first if necessary. */
export async function openLargeBlockBed(log: (line: string) => void): Promise<LargeBlockBed> {
  const inputs = hash('sha256', JSON.stringify([HOLDERS, ROUND, ROUNDS_MAX, PACKAGES, gethVersionOf(GETH)]))
  const dir = join(WORKLOAD_BEDS, `large-blocks-v${RECIPE_VERSION}-${inputs.slice(0, 8)}`)
  if (!existsSync(dir)) log(`the test bed is built once, which takes some minutes, and kept in ${dir}`)
  await keep(dir, build)
  return { ...JSON.parse(readFileSync(join(dir, 'bed.json'), 'utf8')), dir }
}

async function build(result: string, scratch: string): Promise<void> {
  const artifacts = await fetchArtifacts(join(scratch, 'packages'))
  const chain = new ChainBuilder(HOLDERS)
  const net = Devnet.open(scratch)
  const base = genesisJson({}, 'amsterdam')
  const amsterdamTime = Number(base['timestamp']) + AMSTERDAM_AFTER_SECONDS
  const config = { ...(base['config'] as object), amsterdamTime }
  await writeGenesis(
    net.genesisFile,
    { world: chain.world, artifacts },
    { ...base, config, gasLimit: toHex(BLOCK_GAS_LIMIT) },
  )
  const node = await addNode(net, ['--ipcdisable'])
  try {
    await chain.deploy(net, artifacts)
    const head = chain.setupBlocks.at(-1) as BuiltBlock
    await saveDatabase(net, head, result)
    const traffic: Hex[][] = []
    for (let round = 0; round < ROUNDS_MAX; round++)
      for (const count of ROUND) traffic.push(await chain.signTraffic(count, { gas: TRANSACTION_GAS }))
    const branch = async (fork: Devnet['fork'], timestamp: number): Promise<BuiltBlock[]> => {
      await net.setHead(node, head.hash)
      net.fork = fork
      const blocks = [await produce(net, [], { timestamp })]
      for (const txs of traffic) blocks.push(await produce(net, txs))
      return blocks
    }
    const branches = {
      osaka: await branch('osaka', head.timestamp + 1),
      amsterdam: await branch('amsterdam', amsterdamTime),
    }
    const bed: Omit<LargeBlockBed, 'dir'> = { setupBlocks: chain.setupBlocks, branches }
    writeFileSync(join(result, 'bed.json'), JSON.stringify(bed))
    renameSync(net.genesisFile, join(result, 'genesis.json'))
  } finally {
    await node.stop('SIGKILL')
  }
}
