/**
 * The nodes of one row of the matrix: the geth that clusters attach to, and an archive twin that has the same
 * limits and builds the blocks. The chain stands still unless the test moves it.
 */
import type { GatewayStatus, ReplicaSummary } from '#gateway/status/status.ts'
import { waitUntilInSync } from '#test/differential/chain.ts'
import { Devnet, type Hex, type DevnetFork, hasFork } from '#test/e2e/geth/devnet.ts'
import { createMixedChain, type MixedChain } from '#test/e2e/geth/mixed-chain.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import type { NodeProfile, Setup } from './setups.ts'

export interface Bed {
  readonly net: Devnet
  readonly profile: NodeProfile
  readonly client: GethNode
  readonly twin: GethNode
  readonly mixed: MixedChain
  /** Funded wallets that have sent nothing. */
  readonly wallets: Wallet[]
  /** Hashes of the blocks that were reorged out. */
  readonly sides: Hex[]
}

/** More blocks than geth or a replica keeps the state of. */
const HISTORY_BLOCKS = 140
/** Every such block of the history has transactions. */
const BUSY_EVERY = 10
const FEED_BLOCKS = 16
const REORG_DEPTH = 3
const SYNC_MS = 120_000

/** Starts both nodes and builds the history that precedes every feed. */
export async function startBed(
  profile: NodeProfile,
  options: { readonly seed: number | string; readonly fork: DevnetFork; readonly wallets: number },
): Promise<Bed> {
  const { seed, fork } = options
  Wallet.gasScale = hasFork(fork, 'amsterdam') ? 5n : 1n
  const mixed = createMixedChain(seed)
  const wallets = Array.from({ length: options.wallets }, (_, i) => new Wallet(`sequence ${i}`))
  const net = await Devnet.start({ alloc: { ...mixed.alloc, ...fund(...wallets) }, fork, nodes: 0 })
  try {
    const twin = await net.addNode({ args: profile.limits })
    const client = await net.addNode({
      kind: profile.kind,
      args: [
        ...profile.limits,
        ...profile.pruning,
        ...(profile.kind === 'ordinary' ? ALL_APIS : IPC_AND_PEERS),
      ],
    })
    await addHistory(mixed, net)
    return { net, profile, client, twin, mixed, wallets, sides: [] }
  } catch (error) {
    await net.stop()
    throw error
  }
}

async function addHistory(mixed: MixedChain, net: Devnet): Promise<void> {
  for (let i = 0; i < HISTORY_BLOCKS; i++)
    await (i % BUSY_EVERY === 0 ? mixed.block(net) : mixed.blockOf(net, []))
}

/** The test asks the node over HTTP what a gateway asks it over its socket. */
const ALL_APIS = ['--http.api', 'eth,net,web3,debug,trace,txpool']
/** Undoes two of an archive node's flags in tests, so that it has a socket and serves state sync. */
const IPC_AND_PEERS = ['--ipcdisable=false', '--maxpeers', '10']

/** Attaches a cluster to the node, and extends the chain with some blocks and a reorg that the feed contains. */
export async function attachCluster(bed: Bed, setup: Setup): Promise<Cluster> {
  const { net, client, twin, mixed } = bed
  const { replicas = [[]], masters = 1 } = setup
  const cluster = await startCluster({
    client: `ipc:${client.ipc}`,
    genesisFile: net.genesisFile,
    isFromGenesis: setup.isFromGenesis === true,
    linksReplicas: true,
    masters,
    replicas: replicas.length,
    replicaOptions: (index) => [...bed.profile.unlearned, ...(replicas[index] ?? [])],
    gatewayOptions: [
      ...(setup.gateway ?? []),
      ...(setup.hasUpstream ? ['--upstreams', twin.http] : []),
      ...['--forward-methods', setup.forwardsAll ? '*,jsTracers,unboundedCalls' : 'txpool_*'],
    ],
  })
  try {
    const { url } = cluster.gateway
    await untilServed(bed, url)
    if (setup.outgrowsStateHistory) await addHistory(mixed, net)
    for (let i = 0; i < FEED_BLOCKS; i++) await mixed.block(net)
    await untilServed(bed, url)
    bed.sides.push(...mixed.chain.slice(-REORG_DEPTH).map(({ hash }) => hash))
    await mixed.reorg(net, REORG_DEPTH)
    await untilServed(bed, url)
    await untilLinked(url)
    if (setup.awaits !== undefined) await untilDownloaded(url, setup.awaits)
    if (setup.losesReplicas) for (const { process } of cluster.replicas) await process.kill('SIGKILL')
    return cluster
  } catch (error) {
    await cluster.stop()
    throw error
  }
}

/** Waits until the gateway serves the node's head, safe and finalized blocks. */
export function untilServed({ client }: Bed, gateway: string): Promise<void> {
  return waitUntilInSync({ geth: client.http, replica: gateway, gateway }, {})
}

async function untilDownloaded(url: string, what: 'state' | 'blocks'): Promise<void> {
  await waitFor(`the replicas to download all ${what}`, SYNC_MS, async () => {
    const { replicas } = (await (await fetch(new URL('/status', url))).json()) as GatewayStatus
    const isDone = ({ hasPartialState, chainFrom = 0, syncProgress = [] }: ReplicaSummary): boolean =>
      what === 'state'
        ? !hasPartialState || syncProgress.some((each) => each.what === 'state' && each.permille === 1_000)
        : chainFrom <= 1
    return replicas.every(isDone) || undefined
  })
}
