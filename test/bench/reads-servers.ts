/**
 * Starts the servers of the reads benchmark on one chain, which has 1,000 funded accounts, an ERC-20 token
 * and a block with 200 transfers of it. A cluster (feed, master, replica, gateway) follows geth, or anvil if
 * geth is not installed. A baseline that is not installed is skipped with a message.
 */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { devGenesis } from '#cli/dev/genesis.ts'
import { type Alloc, DEVNET_CHAIN_ID, Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { Anvil } from '#test/support/anvil.ts'
import { freePort } from '#test/support/free-port.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { stopProcess, nextMessage, pin, spawnNode } from './pinned-process.ts'

const HTTP_ENTRY = join(import.meta.dirname, 'http-process.ts')
const CATCH_UP_MS = 30_000
/** The CPU core that all servers are pinned to. The load generator uses another one. */
const SERVER_CORE = 0
const ACCOUNTS = 1_000
export const TRANSFERS = 200
export const FEW_TRANSFERS = 10
/** The name of the replica whose cache of encoded results is disabled. */
export const UNCACHED_REPLICA = 'replica (no cache)'

export interface ReadsServer {
  readonly server: string
  readonly port: number
  /** The WebSocket URL, if it has a different port. */
  readonly webSocket?: string
  /** Processes whose CPU time counts for this server. */
  readonly pids: readonly number[]
}

export interface ReadsChain {
  readonly accounts: readonly Hex[]
  readonly token: Hex
  /** An account that has ether and most of the tokens. */
  readonly owner: Hex
  /** Accounts that hold tokens. */
  readonly holders: readonly Hex[]
  /**
   * Numbers of the blocks with TRANSFERS and with FEW_TRANSFERS transactions, each of which emits one log.
   */
  readonly fullBlock: number
  readonly smallBlock: number
  /** Transactions of the full block. */
  readonly transactions: readonly Hex[]
}

interface ChainFixture {
  readonly alloc: Alloc
  readonly chain: Omit<ReadsChain, 'transactions'>
  /** Raw transactions, block by block. */
  readonly blocks: readonly (readonly Hex[])[]
  /** Signs further token transfers. */
  transfers(count: number): Promise<Hex[]>
}

type Stops = (() => unknown)[]

/**
 * Starts all available servers. `stop` shuts them down.
 *
 * @param otherCheckout the directory of another checkout of this project, whose cluster is measured too
 */
export async function startServers(
  log: (line: string) => void,
  otherCheckout?: string,
): Promise<{
  readonly servers: readonly ReadsServer[]
  readonly chain: ReadsChain
  /** Adds a block of transfers, and waits until all servers have it. */
  grow(transfers: number): Promise<void>
  stop(): Promise<void>
}> {
  const fixture = await buildFixture()
  const stops: Stops = []
  const stop = async (): Promise<void> => {
    for (const end of stops.toReversed()) await end()
  }
  try {
    const geth = isInstalled('geth', log) ? await startGeth(fixture, stops) : undefined
    const anvil = isInstalled('anvil', log) ? await startAnvil(fixture, stops) : undefined
    const source = geth ?? anvil
    if (source === undefined) throw new Error('the cluster has no node to follow: install geth or anvil')
    const ours = await startOurs(source, stops)
    if (otherCheckout !== undefined) ours.push(...(await startOther(otherCheckout, source, stops)))
    await waitUntilSynced(ours, source)
    const bare = await startBare(stops)
    const servers = [...ours, ...[geth, anvil].flatMap((peer) => (peer ? [peer.server] : [])), bare]
    for (const { pids } of servers) for (const pid of pids) pin(pid, SERVER_CORE)
    const full = (await result(source.url, 'eth_getBlockByNumber', [
      toHex(fixture.chain.fullBlock),
      false,
    ])) as { transactions: Hex[] }
    if (full.transactions.length !== TRANSFERS)
      throw new Error('the full block does not contain all transfers')
    const grow = async (transfers: number): Promise<void> => {
      const txs = await fixture.transfers(transfers)
      for (const peer of [anvil, geth]) await peer?.add(txs)
      await waitUntilSynced(ours, source)
    }
    return { servers, grow, chain: { ...fixture.chain, transactions: full.transactions }, stop }
  } catch (error) {
    await stop()
    throw error
  }
}

function isInstalled(peer: 'geth' | 'anvil', log: (line: string) => void): boolean {
  const { skip } = needs(peer)
  if (skip !== undefined) log(`skipping ${peer}: ${skip}`)
  return skip === undefined
}

async function buildFixture(): Promise<ChainFixture> {
  const wallet = new Wallet('reads')
  const accounts = Array.from({ length: ACCOUNTS }, (_, i) => numbered(0xac_0000 + i))
  const holders = accounts.slice(0, TRANSFERS)
  const money = accounts.map((who, i) => [who, { balance: toHex(10n ** 20n + BigInt(i)) }])
  const { raw, address: token } = await wallet.deploy('Token')
  const transfers = async (count: number): Promise<Hex[]> => {
    const out: Hex[] = []
    for (let i = 0; i < count; i++)
      out.push(
        await wallet.call('Token', token, 'transfer', [holders[i], 10n ** 18n + BigInt(i)], {
          gas: 100_000n,
        }),
      )
    return out
  }
  const blocks = [
    [raw, await wallet.call('Token', token, 'mint', [wallet.address, 10n ** 24n])],
    await transfers(TRANSFERS),
    await transfers(FEW_TRANSFERS),
    [],
  ]
  const alloc = { ...fund(wallet), ...(Object.fromEntries(money) as Alloc) }
  return {
    alloc,
    blocks,
    transfers,
    chain: { owner: wallet.address, accounts, holders, token, fullBlock: 2, smallBlock: 3 },
  }
}

function numbered(n: number): Hex {
  return `0x${n.toString(16).padStart(40, '0')}`
}

interface Source {
  readonly server: ReadsServer
  readonly url: string
  readonly webSocket: string
  readonly genesisFile: string
  /** Mines a block with these transactions. */
  add(txs: readonly Hex[]): Promise<unknown>
}

async function startGeth(fixture: ChainFixture, stops: Stops): Promise<Source> {
  const net = await Devnet.start({ alloc: fixture.alloc })
  stops.push(() => net.stop())
  for (const txs of fixture.blocks) await net.produce({ txs })
  const node = net.nodes[0] as NonNullable<(typeof net.nodes)[0]>
  return {
    server: { server: 'geth', port: node.ports.http, webSocket: node.webSocket, pids: [node.pid as number] },
    url: node.http,
    webSocket: node.webSocket,
    genesisFile: net.genesisFile,
    add: (txs) => net.produce({ txs }),
  }
}

/**
 * Starts anvil with the same accounts and transactions. Its genesis lacks the system contracts that anvil
 * does not call.
 */
async function startAnvil(fixture: ChainFixture, stops: Stops): Promise<Source> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-reads-'))
  stops.push(() => rmSync(dir, { recursive: true, force: true }))
  const genesisFile = join(dir, 'genesis.json')
  const genesis = devGenesis(Math.floor(Date.now() / 1_000) - 1_000) as { config: object; alloc: object }
  const config = { ...genesis.config, chainId: DEVNET_CHAIN_ID }
  writeFileSync(
    genesisFile,
    JSON.stringify({ ...genesis, config, alloc: { ...genesis.alloc, ...fixture.alloc } }),
  )
  const anvil = await Anvil.start(genesisFile)
  stops.push(() => anvil.stop())
  const add = async (txs: readonly Hex[]): Promise<void> => {
    for (const raw of txs) await anvil.rpc('eth_sendRawTransaction', raw)
    await anvil.mine()
  }
  for (const txs of fixture.blocks) await add(txs)
  return {
    server: { server: 'anvil', port: anvil.port, pids: [anvil.pid as number] },
    url: anvil.http,
    webSocket: anvil.webSocket,
    genesisFile,
    add,
  }
}

async function follow(
  source: Source,
  stops: Stops,
  start = startCluster,
  gateway: object = UNCACHED,
): Promise<Cluster> {
  const cluster = await start({
    ...gateway,
    client: source.webSocket,
    genesisFile: source.genesisFile,
    isFromGenesis: true,
    replicas: 1,
    replicaOptions: ['--trie'], // for eth_simulateV1
  })
  stops.push(() => cluster.stop())
  return cluster
}

function serversOf({ gateway, replicas: [replica] }: Cluster): ReadsServer[] {
  if (replica === undefined) throw new Error('a cluster has a replica')
  const port = (url: string): number => Number(new URL(url).port)
  const pid = replica.process.pid as number
  return [
    { server: 'replica', port: port(replica.url), pids: [pid] },
    { server: 'gateway', port: port(gateway.url), pids: [gateway.process.pid as number, pid] },
  ]
}

/** Starts a cluster with the other checkout's own test helpers, because its options may differ. */
async function startOther(project: string, source: Source, stops: Stops): Promise<ReadsServer[]> {
  const other = (await import(resolve(project, 'test/support/cluster.ts'))) as {
    startCluster: typeof startCluster
    UNCACHED?: object
  }
  // Otherwise its processes would start from this checkout's bundle.
  const ours = process.env['TEST_DROVER_MAIN']
  delete process.env['TEST_DROVER_MAIN']
  const bundler = resolve(project, 'tools/release/bundle.ts')
  if (existsSync(bundler)) await (await import(bundler)).startProcessesFromBundle()
  const cluster = await follow(source, stops, other.startCluster, other.UNCACHED ?? {})
  if (ours !== undefined) process.env['TEST_DROVER_MAIN'] = ours
  return serversOf(cluster).map((one) => ({ ...one, server: `other ${one.server}` }))
}

async function startOurs(source: Source, stops: Stops): Promise<ReadsServer[]> {
  const cluster = await follow(source, stops)
  const barePort = await freePort()
  const bare = new DroverProcess(
    'replica',
    ...['--id', 'r2', '--genesis', source.genesisFile, '--feed', `unix:${join(cluster.dir, 'feed.sock')}`],
    ...['--datadir', join(cluster.dir, 'r2'), '--listen', `unix:${join(cluster.dir, 'r2.sock')}`],
    ...['--port', String(barePort), '--cache-size', '0'],
  )
  stops.push(() => bare.stop())
  await bare.start()
  const group = await startGatewayGroup([cluster], { gateways: [UNCACHED.gatewayOptions] })
  stops.push(group[Symbol.asyncDispose])
  const pids = [group.gateways[0]?.pid, cluster.replicas[0]?.process.pid] as number[]
  const withLeases = {
    server: 'gateway with leases',
    port: Number(new URL(group.urls[0] as string).port),
    pids,
  }
  const cachePort = await freePort()
  const links = ['--replicas', `unix:${join(cluster.dir, 'r1.sock')}`]
  const caching = new DroverProcess('gateway', '--port', String(cachePort), ...links)
  stops.push(() => caching.stop())
  await caching.start()
  const both = [caching.pid, cluster.replicas[0]?.process.pid] as number[]
  return [
    ...serversOf(cluster),
    { server: 'gateway with cache', port: cachePort, pids: both },
    withLeases,
    { server: UNCACHED_REPLICA, port: barePort, pids: [bare.pid as number] },
  ]
}

async function waitUntilSynced(servers: readonly ReadsServer[], source: Source): Promise<void> {
  const wanted = await result(source.url, 'eth_blockNumber')
  for (const { server, port } of servers)
    await waitFor(`${server} at block ${String(wanted)}`, CATCH_UP_MS, async () =>
      (await result(`http://127.0.0.1:${port}`, 'eth_blockNumber')) === wanted ? true : undefined,
    )
}

async function startBare(stops: Stops): Promise<ReadsServer> {
  const child = spawnNode(HTTP_ENTRY, ['node:http'], SERVER_CORE)
  stops.push(() => stopProcess(child))
  const { port } = await nextMessage<{ port: number }>(child)
  return { server: 'node:http', port, pids: [child.pid as number] }
}
