/**
 * Starts geth and a cluster whose head moves on command. A second geth builds the blocks, because building a
 * fork requires a rewind.
 */
import type { Prng } from '#base/lib/prng.ts'
import { type BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { waitUntilInSync } from '#test/differential/chain.ts'

const FIRST_BLOCKS = 12
const DEPTH_MAX = 5
const FINALIZED_BEHIND = 9

export interface MovingChain {
  readonly geth: GethNode
  readonly gateway: string
  readonly blocks: readonly BuiltBlock[]
  /**
   * Moves the head by up to three new blocks or by a reorg. Resolves when the gateway serves the new head.
   */
  move(prng: Prng): Promise<void>
}

export async function startMovingChain(
  seed: number | string,
  stops: AsyncDisposableStack,
): Promise<MovingChain> {
  Wallet.gasScale = 1n
  const mixed = createMixedChain(seed)
  const net = await Devnet.start({ alloc: mixed.alloc, nodes: 2 })
  stops.defer(() => net.stop())
  const geth = net.nodes.pop() as GethNode
  stops.defer(() => geth.stop())
  const blocks = mixed.chain
  const follow = async (count: number): Promise<void> => {
    for (const block of blocks.slice(-count)) await net.importBlock(geth, block)
    const finalized = blocks.at(-FINALIZED_BEHIND)?.hash
    await net.setHead(geth, (blocks.at(-1) as BuiltBlock).hash, { safe: finalized, finalized })
  }
  const grow = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await mixed.block(net)
    await follow(count)
  }
  await grow(FIRST_BLOCKS)
  const cluster = await startCluster({
    client: geth.webSocket,
    genesisFile: net.genesisFile,
    isFromGenesis: true,
  })
  stops.defer(() => cluster.stop())
  const gateway = cluster.gateway.url
  const served = async (): Promise<void> => {
    for (const { url } of cluster.replicas)
      await waitUntilInSync({ geth: geth.http, replica: url, gateway }, {})
  }
  await served()
  return {
    geth,
    gateway,
    blocks,
    async move(prng) {
      if (prng.chance(0.35)) {
        const depth = prng.between(1, DEPTH_MAX)
        await mixed.reorg(net, depth)
        await follow(depth + 1)
      } else await grow(prng.pick([1, 1, 1, 2, 3]))
      await served()
    },
  }
}
