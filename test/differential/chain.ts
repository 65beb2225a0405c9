/** Starts a geth devnet with a random chain, and a Drover cluster that follows it to the same head. */
import { nextKey } from '#test/e2e/geth/compare.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import { Devnet, type Hex, type DevnetFork, hasFork } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import { startGethOnSuite } from '#test/conformance/geth-on-suite.ts'
import { startSuiteCluster, type SuiteCluster } from '#test/conformance/runner/cluster.ts'
import type { Urls } from './node-pair.ts'
import { type Facts, readFacts } from './facts.ts'
import { OpDevnet } from '#test/e2e/chains/op-devnet.ts'

const HEAD_WAIT_MS = 60_000
const REORG_EVERY = 15
const REORG_DEPTH = 3
/** Depths of the final reorgs, which stay above the finalized block. */
const LAST_REORGS = [2, 5]
/** Added to the chain's length, so that the replica keeps the state of every block. */
const HORIZON_OVER = 128

export interface JudgedCluster {
  readonly urls: Urls
  readonly facts: Facts
  readonly processes: readonly DroverProcess[]
  stop(): Promise<void>
}

export async function startJudgedCluster(options: {
  readonly seed: number | string
  readonly blocks: number
  readonly fork: DevnetFork | 'op-stack'
  /** If true, no block is ever marked safe or finalized. */
  readonly isYoung?: boolean
  /** For `op-stack`: the cluster attaches before the chain grows, and has no rules. */
  readonly isWithoutRules?: boolean
}): Promise<JudgedCluster> {
  Wallet.gasScale = options.fork !== 'op-stack' && hasFork(options.fork, 'amsterdam') ? 5n : 1n
  const { fork, seed } = options
  const mixed = createMixedChain(seed, { ...options, hasBlobs: fork !== 'op-stack' })
  const net = await (fork === 'op-stack'
    ? OpDevnet.start(mixed.alloc, seed)
    : Devnet.start({ alloc: mixed.alloc, fork }))
  const [node] = net.nodes
  let cluster: Cluster | undefined
  const stop = async (): Promise<void> => {
    await cluster?.stop()
    await net.stop()
  }
  try {
    if (node === undefined) throw new Error('the devnet has no node')
    const common = {
      client: node.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      gatewayOptions: ['--forward-methods', 'txpool_*'],
      horizon: options.blocks + HORIZON_OVER,
    }
    if (options.isWithoutRules && net instanceof OpDevnet)
      cluster = await startCluster({ ...common, ...net.withoutRules() })
    while (mixed.chain.length < options.blocks) {
      await mixed.block(net)
      if (mixed.chain.length % REORG_EVERY === 0) await mixed.reorg(net, REORG_DEPTH)
    }
    cluster ??= await startCluster({ ...common, isFromGenesis: true, lastReplica: ['--trie'] })
    const urls = { geth: node.http, replica: cluster.replicas[0]?.url ?? '', gateway: cluster.gateway.url }
    await waitUntilInSync(urls, options)
    // The cluster sees these blocks being reorged out, and keeps them until their numbers are finalized. The
    // second reorg is deeper than the first.
    const sides: Hex[] = []
    for (const depth of LAST_REORGS) {
      sides.push(...mixed.chain.slice(-depth).map(({ hash }) => hash))
      await mixed.reorg(net, depth)
      await waitUntilInSync(urls, options)
    }
    await untilLinked(urls.gateway)
    const facts = await readFacts(node.http, mixed.chain.at(-1)?.number ?? 0, {
      addresses: await accountsAtHead(node),
      sides,
    })
    const { master, replicas, gateway, feed } = cluster
    const processes = [master, gateway.process, feed, ...replicas.map(({ process }) => process)]
    return { urls, facts: { ...facts, isOpGeth: fork === 'op-stack' }, processes, stop }
  } catch (error) {
    await stop()
    throw error
  }
}

/** Waits until replica and gateway have geth's head, safe and finalized blocks. */
export async function waitUntilInSync(urls: Urls, { isYoung = false }): Promise<void> {
  for (const tag of isYoung ? ['latest'] : ['latest', 'safe', 'finalized']) {
    const hashAt = async (url: string): Promise<Hex> =>
      ((await result(url, 'eth_getBlockByNumber', [tag, false])) as { hash: Hex }).hash
    const wanted = await hashAt(urls.geth)
    for (const url of [urls.replica, urls.gateway])
      await waitFor(`${tag} ${wanted} at ${url}`, HEAD_WAIT_MS, async () =>
        (await hashAt(url)) === wanted ? true : undefined,
      )
  }
}

/** Returns the last log lines of the processes that have exited. */
export function exitLogs(processes: readonly DroverProcess[]): string {
  return processes
    .filter(({ isRunning }) => !isRunning)
    .map(
      ({ args, exitStatus, log }) =>
        `drover ${args[0]} ended (${exitStatus}):\n${log.slice(-LOG_CHARACTERS)}`,
    )
    .join('\n')
}
const LOG_CHARACTERS = 3_000

const PAGE = 256

/** Lists all accounts in the head's state. On a devnet, geth keeps the preimages of their hashes. */
export async function accountsAtHead(node: GethNode): Promise<Hex[]> {
  type Page = { accounts: Record<string, unknown>; next?: string }
  const out: string[] = []
  for (let next: string | undefined = `0x${'00'.repeat(32)}`; next !== undefined;) {
    const page = (await node.rpc('debug_accountRange', 'latest', next, PAGE, true, true, false)) as Page
    out.push(...Object.keys(page.accounts))
    next = nextKey(page)
  }
  return out.map((address) => address.toLowerCase() as Hex)
}

/**
 * Starts geth and Drover on the chain of a conformance suite, which covers all forks. There is no gateway,
 * because no master has a node.
 */
export async function startJudgedSuite(suite: string): Promise<JudgedCluster> {
  const { node, stop: stopGeth } = await startGethOnSuite(suite)
  let cluster: SuiteCluster | undefined
  const stop = async (): Promise<void> => {
    await cluster?.stop()
    await stopGeth()
  }
  try {
    cluster = await startSuiteCluster(suite)
    const urls = { geth: node.http, replica: cluster.url, gateway: cluster.url }
    const head = Number(await result(node.http, 'eth_blockNumber'))
    const facts = await readFacts(node.http, head, { addresses: [], sides: [] })
    return { urls, facts, processes: cluster.processes, stop }
  } catch (error) {
    await stop()
    throw error
  }
}
