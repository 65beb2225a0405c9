/**
 * The test bed of `chains`: the workload's state and markets with 5,000 senders, and a gas limit that any block fits.
 * Each script's blocks are a branch from the bed's head. The bed and each branch are built once, and kept in
 * .peers/workload.
 */
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import { fetchArtifacts, PACKAGES } from '#test/bench/workload/artifacts.ts'
import { addNode, type Chain, keepBed, saveDatabase, startNode } from '#test/bench/workload/bed.ts'
import { ChainBuilder, produce } from '#test/bench/workload/chain.ts'
import { writeGenesis } from '#test/bench/workload/genesis.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { type BuiltBlock, Devnet, genesisJson, toHex } from '#test/e2e/geth/devnet.ts'
import { type Notification, recordNotification } from './notification.ts'
import type { Phase, Script } from './profiles.ts'

/** Raise them with every change to the code that builds a bed, or a branch. */
const RECIPE_VERSIONS = { bed: 1, branch: 1 }
const TRADERS = 5_000
const GAS_LIMIT = 2_000_000_000
const BUILDER_FLAGS = ['--ipcdisable', '--miner.gaslimit', String(GAS_LIMIT)]
/** They take 11 M gas, which is below the cap of EIP-7825. */
const LOGS_PER_TRANSACTION = 5_000

export interface ChainsBed extends Chain {
  readonly holders: number
  /** The number of accounts and slots at genesis. */
  readonly leaves: number
}

export interface RecordedBlock extends BuiltBlock {
  readonly rawHeader: Hex
  /** What Base's node would send to a subscriber of its chain notifications. */
  readonly notification: Notification
}

export interface Branch extends Chain {
  readonly nextBlocks: readonly RecordedBlock[]
}

type Log = (line: string) => void

/** Returns the bed with this many holders of ether, and builds it first if necessary. */
export function openChainsBed(holders: number, log: Log): Promise<ChainsBed> {
  const recipe = { name: `chains-v${RECIPE_VERSIONS.bed}`, inputs: [holders, TRADERS, PACKAGES] }
  return keepBed<ChainsBed>(recipe, log, async (result, scratch) => {
    const artifacts = await fetchArtifacts(join(scratch, 'packages'))
    const chain = new ChainBuilder(holders, TRADERS)
    const net = Devnet.open(scratch)
    const genesis = { ...genesisJson({}), gasLimit: toHex(GAS_LIMIT) }
    const leaves = await writeGenesis(net.genesisFile, { world: chain.world, artifacts }, genesis)

    log(`initialising geth with ${leaves} accounts and slots`)
    const node = await addNode(net, BUILDER_FLAGS)
    try {
      await chain.deploy(net, artifacts)
      await saveDatabase(net, await net.produce(), result)
      return { holders, leaves, nextBlocks: [] }
    } finally {
      await node.stop('SIGKILL')
    }
  })
}

/** Returns the bed with the blocks of a script, and produces them first if necessary. */
export async function openBranch(bed: ChainsBed, script: Script, log: Log): Promise<Branch> {
  const phases = Object.values(script)
  const digest = hash('sha256', JSON.stringify([RECIPE_VERSIONS.branch, phases]))
  const dir = join(bed.dir, `branch-${digest.slice(0, 8)}`)

  await keep(dir, async (result, scratch) => {
    log(`producing the blocks of ${JSON.stringify(script)}, which are kept for later runs`)
    writeFileSync(join(result, 'blocks.json'), JSON.stringify(await recordBlocks(bed, phases, scratch)))
  })
  return { dir: bed.dir, nextBlocks: JSON.parse(readFileSync(join(dir, 'blocks.json'), 'utf8')) }
}

async function recordBlocks(bed: ChainsBed, phases: readonly Phase[], dir: string): Promise<RecordedBlock[]> {
  const { net, node } = await startNode(bed, dir, BUILDER_FLAGS)
  try {
    const chain = new ChainBuilder(bed.holders, TRADERS)
    await chain.resume(net)

    const blocks: RecordedBlock[] = []
    for (const phase of phases)
      for (let i = 0; i < phase.blocks; i++) {
        const block = await produce(net, await signBlock(chain, phase))
        const rawHeader = (await node.rpc('debug_getRawHeader', block.hash)) as Hex
        blocks.push({ ...block, rawHeader, notification: await recordNotification(node, block) })
      }
    return blocks
  } finally {
    await node.stop('SIGKILL')
  }
}

function signBlock(chain: ChainBuilder, phase: Phase): Promise<Hex[]> {
  if ('transactions' in phase) return chain.signTraffic(phase.transactions)

  const length = phase.logs / LOGS_PER_TRANSACTION
  return Promise.all(Array.from({ length }, () => chain.signLogs(LOGS_PER_TRANSACTION)))
}
