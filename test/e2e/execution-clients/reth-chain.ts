/**
 * A chain that a geth builds and real reth nodes import, with finality as deep as on a rollup. A node may have a
 * `drover dev` attached, which is told that the chain has no rules.
 */
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { type BuiltBlock, Devnet, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { freePort } from '#test/support/free-port.ts'
import { listDevnet } from '#test/support/known-chain.ts'
import { result } from '#test/support/json-rpc.ts'
import { RETH } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 300_000
const FINALITY_DEPTH_BLOCKS = 450
const TOKEN = addressOf('token')

/** A reth, with or without a cluster. */
export interface Follower {
  readonly node: GethNode
  readonly cluster: AttachedCluster | undefined
  importBlock(block: BuiltBlock): Promise<void>
  /** Waits until the cluster's master has proven a block, and its gateway serves it. */
  untilServed(block: BuiltBlock): Promise<void>
  /** Reads the number of calls that the node has received from its metrics. */
  callsByMethod(): Promise<Map<string, number>>
  /** Sums the series of one of the master's metrics. */
  masterMetric(name: string): Promise<number>
}

export class RethChain {
  readonly blocks: BuiltBlock[] = []
  readonly #net: Devnet
  readonly #stack: AsyncDisposableStack
  /** The funded account that sends the transactions. */
  readonly sender: Wallet
  readonly #followers: Follower[] = []

  /** Starts the geth, with one block. `stack` stops all that the chain starts. */
  static async start(stack: AsyncDisposableStack): Promise<RethChain> {
    const sender = new Wallet('reth chain')
    const alloc = {
      ...fund(sender),
      [TOKEN]: { balance: '0x0', nonce: '0x1', code: contract('Token').runtime },
    } as const
    const net = stack.adopt(await Devnet.start({ alloc }), (one) => one.stop())

    const chain = new RethChain(net, sender, stack)
    await chain.build(1)
    return chain
  }

  private constructor(net: Devnet, sender: Wallet, stack: AsyncDisposableStack) {
    this.#net = net
    this.sender = sender
    this.#stack = stack
  }

  /** Builds the next block at the geth alone. Each transaction gives tokens or ether to a new holder. */
  async build(transactions: number): Promise<BuiltBlock> {
    const txs: Hex[] = []
    while (txs.length < transactions) {
      const holder = addressOf(`holder ${this.sender.nonce}`)
      const isToken = this.sender.nonce % 4 !== 3
      const mint = () => this.sender.call('Token', TOKEN, 'mint', [holder, 1n], { gas: 100_000n })
      txs.push(await (isToken ? mint() : this.sender.sign({ to: holder, value: 1n })))
    }
    return this.#buildWith(txs)
  }

  async #buildWith(txs: readonly Hex[]): Promise<BuiltBlock> {
    const block = await this.#net.produce({ txs, to: this.#net.nodes.slice(0, 1) })
    this.blocks.push(block)
    return block
  }

  /** Builds a block with these transactions, or else with one of its own, and gives it to every reth. */
  async produce(txs?: readonly Hex[]): Promise<BuiltBlock> {
    const block = await (txs ? this.#buildWith(txs) : this.build(1))
    await Promise.all(this.#followers.map((follower) => follower.importBlock(block)))
    return block
  }

  /**
   * Starts a reth that has all blocks so far.
   *
   * @param options.clusterEnv if given, a cluster attaches to the node's socket, with these variables for its roles
   */
  async addFollower(
    options: { readonly nodeFlags?: readonly string[]; readonly clusterEnv?: NodeJS.ProcessEnv } = {},
  ): Promise<Follower> {
    const { nodeFlags = [], clusterEnv } = options
    const metricsAddress = `127.0.0.1:${await freePort()}`
    const args = ['--metrics', metricsAddress, ...nodeFlags]
    const node = await this.#net.addNode({ kind: 'reth', geth: RETH as string, args })

    const importBlock = async (block: BuiltBlock): Promise<void> => {
      const finalized = this.blocks[this.blocks.indexOf(block) - FINALITY_DEPTH_BLOCKS]?.hash
      await this.#net.importBlock(node, block)
      await this.#net.setHead(node, block.hash, finalized && { safe: finalized, finalized })
    }
    for (const block of this.blocks) await importBlock(block)

    const cluster = clusterEnv && (await this.#attach(node, clusterEnv))
    const masterMetric = async (name: string): Promise<number> => {
      const pattern = new RegExp(`^${name}(\\{.*\\})? (\\S+)$`, 'gm')
      const series = await readSeries(`127.0.0.1:${cluster?.masterPort()}`, pattern)
      return [...series.values()].reduce((sum, value) => sum + value, 0)
    }

    const follower: Follower = {
      node,
      cluster,
      importBlock,
      masterMetric,
      callsByMethod: () =>
        readSeries(metricsAddress, /^reth_rpc_server_calls_started_total\{method="(\w+)"\} (\d+)$/gm),
      async untilServed({ number }) {
        if (cluster === undefined) return
        await waitFor(`block ${number}`, WAIT_MS, async () => {
          const isProven = (await masterMetric('drover_master_head_block')) >= number
          return (isProven && Number(await result(cluster.url, 'eth_blockNumber')) >= number) || undefined
        })
      },
    }
    this.#followers.push(follower)
    return follower
  }

  /** Produces blocks until each of these masters has proven one on its local trie. */
  async untilProvingLocally(followers: readonly Follower[]): Promise<void> {
    await waitFor('the local tries', WAIT_MS, async () => {
      const block = await this.produce()
      await Promise.all(this.#followers.map((follower) => follower.untilServed(block)))

      const counts = await Promise.all(
        followers.map((one) => one.masterMetric('drover_master_blocks_proven_locally_total')),
      )
      return counts.every((count) => count > 0) || undefined
    })
  }

  async #attach(node: GethNode, env: NodeJS.ProcessEnv): Promise<AttachedCluster> {
    const chainFile = join(dirname(this.#net.genesisFile), 'no-rules.json')
    writeFileSync(chainFile, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))

    await listDevnet({ http: node.http, genesisFile: this.#net.genesisFile }, { client: 'reth' })
    const cluster = await startAttached({
      client: `ipc:${node.ipc}`,
      more: ['--chain', chainFile, '--replicas', '1'],
      env,
      isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === this.blocks.length,
      firstResponseMsMax: WAIT_MS,
    })
    this.#stack.defer(cluster.stop)
    return cluster
  }
}

/** Reads the series that match a pattern, whose two groups are a name and the value. */
async function readSeries(address: string, pattern: RegExp): Promise<Map<string, number>> {
  const text = await (await fetch(`http://${address}/metrics`)).text()
  return new Map([...text.matchAll(pattern)].map(([, name = '', value]) => [name, Number(value)]))
}
