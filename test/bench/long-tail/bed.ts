/** The test bed of the model: a node that has its accounts, and a cluster that attaches to that node. */
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { FULL_SPEED } from '#test/bench/workload/deployment.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { BLOCK_MS, startBase } from '#test/e2e/execution-clients/base-devnet.ts'
import { SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { type Alloc, Devnet, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { listDevnet, shippedEntry } from '#test/support/known-chain.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import { loadBytecode } from './bytecode.ts'
import { allocOf } from './genesis.ts'
import { createModel, NATIVE, type Size, token, wallet } from './model.ts'
import { type Request, requestOf, transfer } from './requests.ts'

const WAIT_MS = 600_000
const TRADER = 'trader'
/** Base's node writes its database, from which replicas copy the state, once it has about 70 blocks in memory. */
const BASE_BLOCKS = { beforeAttaching: 80, finality: 10, transfers: 4 }

export interface Model {
  readonly size: Size
  readonly alloc: Alloc
  /** Draws the next requests. Every run has the same sequence. */
  draw(count: number): Request[]
}

/** An archive node, so that a response can be compared long after its block. */
export interface ModelNode {
  readonly http: string
  /** The address for a master. */
  readonly client: string
  readonly genesisFile: string
  /** Its entry in the table of known chains, if the devnet is to be listed with one that this release ships. */
  readonly entry?: KnownChain
  /** How often `mine` is called under traffic, if not every two seconds. */
  readonly blockMs?: number
  /** Includes a transfer of a popular token in a block. */
  mine(): Promise<unknown>
}

export interface Bed {
  readonly node: ModelNode
  readonly cluster: Cluster
}

/** Returns the model's accounts and requests. */
export async function openModel(size: Size): Promise<Model> {
  const bytecode = await loadBytecode()
  const next = createModel(size, 'requests')
  return {
    size,
    alloc: allocOf(size, bytecode, [new Wallet(TRADER).address]),
    draw: (count) => Array.from({ length: count }, () => requestOf(next(), bytecode)),
  }
}

/** Starts a geth, which has a new block only when `mine` is called. */
export async function startGethNode(
  { alloc }: Model,
  stack: AsyncDisposableStack,
): Promise<ModelNode & { readonly pid: number }> {
  const trader = new Wallet(TRADER)
  const net = await Devnet.start({ alloc: { ...alloc, ...fund(trader) }, nodes: 0 })
  stack.defer(() => net.stop())

  // Allow peers, because replicas copy the state over devp2p.
  const geth = await net.addNode({ args: ['--maxpeers', '9'] })
  const mine = async () => net.produce({ txs: [await signTransfer(trader)] })
  await mine()
  return {
    http: geth.http,
    client: geth.webSocket,
    genesisFile: net.genesisFile,
    pid: geth.pid as number,
    mine,
  }
}

/** Starts a node of BNB Smart Chain, which seals a block every 450 ms. */
export async function startBscNode({ alloc }: Model, stack: AsyncDisposableStack): Promise<ModelNode> {
  const trader = new Wallet(TRADER)
  const bsc = stack.use(await startBsc({ ...alloc, ...fund(trader) }))
  const mine = async () => bsc.mine([await signTransfer(trader)])
  return { http: bsc.http, client: `ipc:${bsc.ipc}`, genesisFile: bsc.genesisFile, mine }
}

/** Starts Base's node at its current fork. Each of its blocks also has a transfer of a native token. */
export async function startBaseNode(
  { size, alloc }: Model,
  stack: AsyncDisposableStack,
): Promise<ModelNode & { readonly pid: number; readonly blockMs: number; head(): number }> {
  const trader = new Wallet(TRADER)
  const net = await startBase(stack, { ...alloc, ...fund(trader) })
  net.finalityDepth = BASE_BLOCKS.finality
  while (net.head.number < BASE_BLOCKS.beforeAttaching) await net.produce()

  const mine = async (): Promise<void> => {
    const transactions = [await signTransfer(trader, token(NATIVE.firstRank, size))]
    while (transactions.length < BASE_BLOCKS.transfers) transactions.push(await signTransfer(trader))
    await net.produce(transactions)
  }
  const { http, ipc, settings, pid } = net.node
  return {
    http,
    client: `ipc:${ipc}`,
    genesisFile: settings.genesisFile,
    entry: shippedEntry('Base'),
    blockMs: BLOCK_MS,
    pid: pid as number,
    head: () => net.head.number,
    mine,
  }
}

function signTransfer(trader: Wallet, to = token(trader.nonce % 3)): Promise<Hex> {
  return trader.sign({ ...transfer(to, wallet(trader.nonce % 5), 1n), gas: 200_000n })
}

/**
 * Starts a cluster, and waits until its replicas have the full state. Its gateway has no cache, which would repeat a
 * node's response as if it were local.
 *
 * @param options.rules `hidden` tells the master that the chain has no rules, even if Drover knows them
 */
export async function attach(
  node: ModelNode,
  options: {
    readonly replicas: number
    readonly rules: 'hidden' | 'detected'
    readonly masterFlags?: readonly string[]
  },
  stack: AsyncDisposableStack,
): Promise<Bed> {
  const { client, genesisFile } = node
  const { replicas, rules, masterFlags = [] } = options
  const chainFlags = rules === 'hidden' ? ['--chain', writeChainWithoutRules(dirname(genesisFile))] : []
  await listDevnet(node, node.entry)
  const cluster = await startCluster({
    client,
    genesisFile,
    replicas,
    masterOptions: () => [...chainFlags, ...masterFlags],
    replicaOptions: ['--state=sync', ...FULL_SPEED],
    ...UNCACHED,
  })
  stack.defer(() => cluster.stop())

  await node.mine()
  await untilReady({ node, cluster })
  return { node, cluster }
}

/** Writes the file for `--chain` that hides the devnet's rules from a master, and returns its path. */
export function writeChainWithoutRules(dir: string): string {
  const path = join(dir, 'no-rules.json')
  writeFileSync(path, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test bed withholds them' }))
  return path
}

/** Waits until every replica has the full state, and the gateway reaches all of them and serves the node's head. */
export async function untilReady({ node, cluster }: Bed): Promise<void> {
  const { replicas, gateway } = cluster
  for (const { url } of replicas)
    await waitFor('the full state', WAIT_MS, async () => {
      // Go on building on a chain with a rhythm, because the node's database may have to reach the cluster's first block.
      if (node.blockMs !== undefined) await Promise.all([node.mine(), sleep(node.blockMs)])

      const metrics = await (await fetch(`${url}/metrics`)).text()
      return metrics.includes(`\n${SYNC_PROGRESS_METRIC} 1\n`) || undefined
    })

  const head = Number(await result(node.http, 'eth_blockNumber'))
  for (const { url } of [...replicas, gateway])
    await waitFor(`block ${head} at ${url}`, WAIT_MS, async () => {
      return Number(await result(url, 'eth_blockNumber')) >= head || undefined
    })
  await untilLinked(gateway.url)
}
