/**
 * Test fixture for attached clusters: a geth on default flags with some history, and an archive node (its
 * "twin") on the same chain. The archive builds the blocks, so it has them first, and it keeps every state. A
 * cluster attached to the default node must respond like the archive at the same block.
 */
import type { Alloc, BuiltBlock, GenesisOptions, Hex } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { Network } from '#test/e2e/geth/network.ts'
import type { NodeSettings } from '#test/e2e/geth/node.ts'
import { waitFor } from '#test/support/wait.ts'
import { createAttachedScenario, safeLag } from './chain.ts'
import { createWorld, type World } from './world.ts'

const FINALITY_LAG = 32
const BLOCK_TIME_MS = 1_000
const CAUGHT_UP_MS = 120_000
const LOG_EVERY_BLOCKS = 50

export interface AttachedRigOptions {
  readonly accounts: number
  readonly slots: number
  readonly seed: number | string
  /** Blocks to build before `startAttachedRig` returns. */
  readonly history: number
  /** Default: 32 blocks. */
  readonly finalityLag?: number | 'none'
  readonly blockTimeMs?: number
  /** Extra options for both nodes. */
  readonly args?: readonly string[]
  /** The node that clusters attach to, with its own extra options. Default: a geth on default flags. */
  readonly client?: Pick<NodeSettings, 'kind' | 'args'>
  readonly payments?: number
  /** Further accounts of the genesis. */
  readonly alloc?: Alloc
  readonly genesis?: GenesisOptions
  readonly log?: (line: string) => void
}

export interface BlockId {
  readonly number: number
  readonly hash: Hex
}

export interface AttachedRig {
  readonly world: World
  /** Builds blocks on demand (`block`, `reorg`) or at a steady rate (`begin`, `quiet`). */
  readonly network: Network
  /** The default node. It can be restarted, killed, or cut off from new blocks. */
  readonly client: DrivenClient
  /** Path of the default node's geth.ipc. */
  readonly socket: string
  /** URL of the archive node. */
  readonly twin: string
  readonly genesisFile: string
  /** Returns the hash of block `number` on the branch that ends at `head`, or undefined if there is none. */
  ancestor(head: Hex, number: number): Hex | undefined
  /** Returns the block that the chain announced as safe or finalized together with this head. */
  finalityAt(head: BlockId, tag: 'safe' | 'finalized'): BlockId | undefined
  /** Waits until the default node has every block. */
  waitForSync(): Promise<void>
  stop(): Promise<void>
}

export async function startAttachedRig(options: AttachedRigOptions): Promise<AttachedRig> {
  const { finalityLag = FINALITY_LAG, payments = 4, log = () => {} } = options
  const world = createWorld(options)
  const scenario = createAttachedScenario({
    world,
    payments,
    seed: options.seed,
    finalityLag: finalityLag === 'none' ? undefined : finalityLag,
  })
  const network = await Network.start({
    clients: 1,
    kind: options.client?.kind ?? 'ordinary',
    ...(options.client && { clientArgs: options.client.args }),
    blockTimeMs: options.blockTimeMs ?? BLOCK_TIME_MS,
    scenario,
    alloc: options.alloc ?? {},
    genesis: options.genesis,
    args: options.args ?? [],
  })
  const client = network.clients[0] as DrivenClient
  const waitForSync = async (): Promise<void> => {
    await waitFor('the node to import all blocks', CAUGHT_UP_MS, () => client.isUpToDate || undefined)
  }
  try {
    for (let made = 1; made <= options.history; made++) {
      await network.block()
      if (made % LOG_EVERY_BLOCKS === 0) log(`${made} blocks of history`)
    }
    await waitForSync()
  } catch (error) {
    const state = client.describe()
    await network.stop()
    throw new Error(`cannot build the chain history: ${state}`, { cause: error })
  }
  const ancestor = (head: Hex, number: number): Hex | undefined => ancestorOf(network.blocks, head, number)
  return {
    world,
    network,
    client,
    waitForSync,
    ancestor,
    socket: client.node.ipc,
    twin: network.builder.http,
    genesisFile: network.net.genesisFile,
    finalityAt(head, tag) {
      if (finalityLag === 'none') return undefined
      const number = head.number - (tag === 'safe' ? safeLag(finalityLag) : finalityLag)
      const hash = number < 1 ? undefined : ancestor(head.hash, number)
      return hash && { number, hash }
    },
    stop: () => network.stop(),
  }
}

function ancestorOf(blocks: ReadonlyMap<Hex, BuiltBlock>, head: Hex, number: number): Hex | undefined {
  let at = blocks.get(head)
  // The parent of block 1 is the genesis, which is not in the map.
  while (at !== undefined && at.number > number + 1) at = blocks.get(at.parentHash)
  if (at === undefined || at.number < number) return undefined
  return at.number === number ? at.hash : at.parentHash
}
