/**
 * Test fixture: a geth whose blocks contain the logs of one token, and a cluster that follows it. The caller
 * triggers each block.
 */
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

export const TOKEN: Hex = '0x0000000000000000000000000000000000001020'
export const HOLDERS = [`0x${'11'.repeat(20)}`, `0x${'22'.repeat(20)}`] as const
const WAIT_MS = 60_000

export interface TokenChain extends AsyncDisposable {
  readonly geth: GethNode
  readonly genesisFile: string
  readonly cluster: Cluster
  /** The canonical chain, starting at block 1. */
  readonly blocks: readonly BuiltBlock[]
  /** Adds a block that mints tokens for each holder and also includes the given transactions. */
  grow(more?: readonly Hex[]): Promise<void>
  /** Replaces the last `depth` blocks with a branch that is one block longer, in a single head change. */
  reorg(depth: number): Promise<void>
  /** Waits until `url` serves the newest block. Default: the gateway. */
  served(url?: string): Promise<void>
}

export interface TokenChainOptions {
  readonly isFromGenesis?: boolean
  readonly replicas: number
  readonly replicaOptions?: readonly string[]
  readonly gatewayOptions?: readonly string[]
  readonly funded?: readonly Wallet[]
  /** Further accounts at genesis. */
  readonly alloc?: Readonly<Record<Hex, { readonly balance: Hex; readonly code: Hex }>>
  /** An existing directory for the cluster. */
  readonly dir?: string
}

export async function startTokenChain(options: TokenChainOptions): Promise<TokenChain> {
  const minter = new Wallet('minter')
  const token = { [TOKEN]: { balance: '0x0', code: contract('Token').runtime } }
  // The first node rewinds to build other branches. The second only sees the results.
  const net = await Devnet.start({
    alloc: { ...fund(minter, ...(options.funded ?? [])), ...token, ...options.alloc },
    nodes: 2,
  })
  const [builder, geth] = net.nodes as [GethNode, GethNode]
  const blocks: BuiltBlock[] = []
  let amount = 0n
  const extend = async (count: number, more: readonly Hex[] = []): Promise<void> => {
    for (let i = 0; i < count; i++) {
      minter.nonce = blocks.length * HOLDERS.length
      const mints = await Promise.all(
        HOLDERS.map((to) => minter.call('Token', TOKEN, 'mint', [to, ++amount])),
      )
      const parent = blocks.at(-1)?.hash
      const block = await net.produce({ ...(parent && { parent }), txs: [...mints, ...more], to: [builder] })
      await net.importBlock(geth, block)
      blocks.push(block)
    }
    await net.setHead(geth, (blocks.at(-1) as BuiltBlock).hash)
  }
  await using started = new AsyncDisposableStack()
  started.defer(() => net.stop())
  await extend(1)
  const cluster = await startCluster({ ...options, client: geth.webSocket, genesisFile: net.genesisFile })
  started.defer(() => cluster.stop())
  const served = async (url = cluster.gateway.url): Promise<void> => {
    await waitFor(`block ${blocks.length} at ${url}`, WAIT_MS, async () => {
      const { hash } = (await result(url, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }
      return hash === blocks.at(-1)?.hash ? true : undefined
    })
  }
  await served()
  const running = started.move()
  return {
    geth,
    cluster,
    blocks,
    served,
    genesisFile: net.genesisFile,
    grow: (more) => extend(1, more),
    reorg: (depth) => extend(blocks.splice(-depth).length + 1),
    [Symbol.asyncDispose]: () => running.disposeAsync(),
  }
}
