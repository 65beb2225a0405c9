/**
 * Two clusters for tests: `openRig` has one anvil and the embedded feed, and `openKafkaRig` has Kafka and a geth for each master.
 * The chain grows, with transactions, until `quiet()`.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DEV_ACCOUNTS, devGenesis } from '#cli/dev/genesis.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { newestProducer, withFeed } from './published.ts'

export interface RigOptions {
  readonly blockTimeMs: number
  readonly masters?: number
  readonly replicas?: number
  readonly masterOptions?: (id: string) => readonly string[]
  readonly replicaOptions?: readonly string[]
  readonly gatewayOptions?: readonly string[]
  readonly lastReplica?: readonly string[]
  readonly gatewayEnv?: NodeJS.ProcessEnv
  /** Runs the first replica in the gateway's process. */
  readonly isCombined?: boolean
}

export interface KafkaRigOptions extends RigOptions {
  /** With 3 brokers each record is replicated to all of them, and is acknowledged once two have it. */
  readonly brokers?: 1 | 3
  readonly blocks?: 'full' | 'light'
}

/** The process that stores the feed: the feed host or the broker. */
interface FeedServer {
  kill(): Promise<unknown>
  start(): Promise<unknown>
}

export interface Rig {
  /** A directory for the test's own files. */
  readonly dir: string
  readonly genesisFile: string
  readonly cluster: Cluster
  /** A node that has every block, and that no test disturbs. */
  readonly reference: { readonly http: string }
  /** Accounts that the generated transactions change. */
  readonly accounts: readonly string[]
  readonly feedServer: FeedServer
  /** Stops producing blocks and transactions. */
  quiet(): Promise<void>
  close(): Promise<void>
}

/** A rig that also allows fault injection into its nodes and brokers. */
export interface KafkaRig extends Rig {
  readonly network: Network
  readonly brokers: readonly [KafkaBroker, ...KafkaBroker[]]
}

const TRAFFIC_EVERY_MS = 50
/** The shortest block time that three geth nodes can keep up with on two cores. */
const GETH_BLOCK_TIME_MS_MIN = 400
const KAFKA_MASTERS = 2
const KAFKA_REPLICAS = 4
const RICH = '0x3635c9adc5dea00000'

export async function openRig(options: RigOptions): Promise<Rig> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-rig-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const ends: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true })]
  return closeOnError(ends, async () => {
    const anvil = await Anvil.start(genesisFile, '--block-time', String(options.blockTimeMs / 1_000))
    ends.push(() => anvil.stop())
    const traffic = setInterval(() => {
      const [from, to] = DEV_ACCOUNTS
      void rpcCall(anvil.http, 'eth_sendTransaction', [{ from, to, value: '0x7' }]).catch(() => {})
    }, TRAFFIC_EVERY_MS)
    ends.push(() => clearInterval(traffic))
    const cluster = await startCluster({
      ...options,
      client: anvil.webSocket,
      genesisFile,
      isFromGenesis: true,
    })
    ends.push(() => cluster.stop())
    return {
      dir,
      genesisFile,
      cluster,
      reference: anvil,
      accounts: DEV_ACCOUNTS,
      feedServer: { kill: () => cluster.feed.kill('SIGKILL'), start: () => cluster.feed.start() },
      async quiet() {
        clearInterval(traffic)
        await rpcCall(anvil.http, 'evm_setIntervalMining', [0])
        // A block may be in progress. anvil mines one at a time, so this one comes after it.
        await anvil.mine()
      },
      close: () => closeAll(ends),
    }
  })
}

export async function openKafkaRig(options: KafkaRigOptions): Promise<KafkaRig> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-rig-'))
  const ends: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true })]
  return closeOnError(ends, async () => {
    const made = await makeBrokers(options.brokers ?? 1)
    ends.push(made.end)
    const brokers = made.brokers as KafkaRig['brokers']
    const { masters = KAFKA_MASTERS, replicas = KAFKA_REPLICAS } = options
    const [network] = await Promise.all([
      Network.start({
        clients: masters,
        scenario: createScenario(options.blocks),
        blockTimeMs: Math.max(options.blockTimeMs, GETH_BLOCK_TIME_MS_MIN),
        alloc: Object.fromEntries(DEV_ACCOUNTS.map((account) => [account, { balance: RICH }])),
      }),
      ...brokers.map((broker) => broker.start()), // start all brokers first: the master creates the topic with one replica per broker
    ])
    ends.push(() => network.stop())
    network.begin()
    const { genesisFile } = network.net
    const cluster = await startCluster({
      ...options,
      genesisFile,
      isFromGenesis: true, // the tests compare whole stores
      masters,
      replicas,
      client: network.clients.map(({ node }) => node.webSocket),
      feed: `kafka://${brokers.map(({ address }) => address).join(',')}/herd`,
    })
    ends.push(() => cluster.stop())
    return {
      dir,
      genesisFile,
      cluster,
      network,
      brokers,
      reference: network.builder,
      accounts: network.accounts,
      feedServer: { kill: () => brokers[0].stop('SIGKILL'), start: () => brokers[0].start() },
      quiet: () => network.quiet(),
      close: () => closeAll(ends),
    }
  })
}

/** Returns the master that published the newest frame, and its node. */
export async function leaderOf({ cluster, network }: KafkaRig): Promise<{
  readonly name: string
  readonly master: DroverProcess
  readonly client: DrivenClient
}> {
  const name = await withFeed(cluster, newestProducer)
  const index = cluster.masters.findIndex(({ args }) => args.includes(name ?? ''))
  const master = cluster.masters[index]
  const client = network.clients[index]
  if (name === undefined || !master || !client) throw new Error('no master has published yet')
  return { name, master, client }
}

async function closeOnError<R>(ends: (() => unknown)[], open: () => Promise<R>): Promise<R> {
  try {
    return await open()
  } catch (error) {
    await closeAll(ends)
    throw error
  }
}

/** Stops everything in reverse order. */
async function closeAll(ends: (() => unknown)[]): Promise<void> {
  for (const end of ends.splice(0).toReversed()) await end()
}
