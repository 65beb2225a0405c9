/**
 * A cluster of real processes for tests: feed host, masters, replicas and a gateway, each of which a test can
 * start and kill.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { feedOpener, type FeedSettings } from '#service/runtime/feed.ts'
import type { RecordLog, TrimmableLog } from '#base/io/record-log/record-log.ts'
import './wasm.ts'
import { DroverProcess } from './drover-process.ts'
import { freePort } from './free-port.ts'
import { waitFor } from './wait.ts'

export const NO_SECURITY: FeedSettings = {
  secret: undefined,
  secretPath: undefined,
  tlsCertPath: undefined,
  tlsKeyPath: undefined,
  tlsCaPath: undefined,
  kafkaTls: false,
  kafkaPemPaths: undefined,
  acceptHistoryLoss: false,
  kafkaSasl: 'none',
  kafkaUser: undefined,
  kafkaPassword: undefined,
}

/** Options that disable the gateway's cache, so that identical calls all reach a replica. */
export const UNCACHED = { gatewayOptions: ['--cache-size', '0'] }

/** Maximum number of replicas that start concurrently. With twenty at once, none would be ready in time. */
const START_CONCURRENCY = 4
const START_MS = 60_000

export interface Cluster {
  readonly dir: string
  /** Not started if the feed is on Kafka. */
  readonly feed: DroverProcess
  readonly feedAddress: string
  /** URL of the feed host's metrics. */
  readonly feedMetrics: string
  openFeed(): Promise<TrimmableLog>
  /** The first of `masters`. */
  readonly master: DroverProcess
  readonly masters: readonly DroverProcess[]
  /** The masters' HTTP endpoints for operators. */
  readonly operators: readonly string[]
  readonly replicas: readonly { readonly process: DroverProcess; readonly url: string }[]
  readonly gateway: { readonly process: DroverProcess; readonly url: string }
  stop(): Promise<void>
}

export async function startCluster(options: {
  /** The node of all masters, or one for each. */
  readonly client: string | readonly string[]
  readonly genesisFile: string
  /**
   * Gives masters and replicas the genesis file, so that they have all state and every block without asking a node.
   * By default the cluster is attached, as users' clusters are: it starts at a recent block of the node.
   */
  readonly isFromGenesis?: boolean
  /** Gives the replicas `--masters`, as those of an attached cluster always have. */
  readonly linksReplicas?: boolean
  /** The directory of another release to run all processes from. */
  readonly release?: string
  readonly masters?: number
  readonly replicas?: number
  readonly horizon?: number
  /** Address of an existing feed on Kafka. */
  readonly feed?: string
  /** Extra options for the feed host. */
  readonly hostOptions?: readonly string[]
  /** Extra options for each master. */
  readonly masterOptions?: (id: string) => readonly string[]
  /** Writes the feed before the replicas start, for a cluster without masters. */
  readonly onFeed?: (log: RecordLog) => Promise<unknown>
  /** The address at which the gateway finds a master that listens at `link`. */
  readonly masterAddress?: (link: string) => string
  readonly gatewayOptions?: readonly string[]
  /** Variables for the gateway's process. */
  readonly gatewayEnv?: NodeJS.ProcessEnv
  /** Runs the first replica in the gateway's process, which is then also that replica's `process`. */
  readonly isCombined?: boolean
  /** Extra options for each replica, or a function of its index that returns them. */
  readonly replicaOptions?: readonly string[] | ((index: number) => readonly string[])
  /** Options for the last replica only. */
  readonly lastReplica?: readonly string[]
  /** An existing directory for the cluster. Its subdirectories may be mount points. */
  readonly dir?: string
}): Promise<Cluster> {
  const dir = options.dir ?? mkdtempSync(join(tmpdir(), 'drover-e2e-'))
  const feedAddress = options.feed ?? `unix:${join(dir, 'feed.sock')}`
  const genesis = JSON.parse(readFileSync(options.genesisFile, 'utf8')) as { config: { chainId: number } }
  const { chainId } = genesis.config
  const gatewayPort = await freePort()
  const fromGenesis = options.isFromGenesis ? ['--genesis', options.genesisFile] : []
  const common = ['--log-format', 'text']
  const openFeed = (mayCreate: boolean) => feedOpener(feedAddress, NO_SECURITY, { chainId, mayCreate })

  const metricsPort = String(await freePort())
  const hosting = ['feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', feedAddress]
  hosting.push('--metrics-port', metricsPort)
  const feed = new DroverProcess(...hosting, ...(options.hostOptions ?? []), ...common)
  const masters: DroverProcess[] = []
  const operators: string[] = []
  const masterLinks: string[] = []
  for (let i = 1; i <= (options.masters ?? 1); i++) {
    const port = String(await freePort())
    const link = `unix:${join(dir, `m${i}.sock`)}`
    operators.push(`http://127.0.0.1:${port}`)
    masterLinks.push(link)
    const masterArgs = ['--id', `m${i}`, '--datadir', join(dir, `m${i}`), '--port', port, '--listen', link]
    const client = typeof options.client === 'string' ? options.client : options.client[i - 1]
    if (client === undefined) throw new Error(`m${i} has no node`)
    const chain = ['--client', client, ...fromGenesis, '--feed', feedAddress]
    const more = options.masterOptions?.(`m${i}`) ?? []
    masters.push(new DroverProcess('master', ...masterArgs, ...chain, ...more, ...common))
  }
  const replicas: { process: DroverProcess; url: string; link: string }[] = []
  for (let i = 1; i <= (options.replicas ?? 2); i++) {
    const port = await freePort()
    const link = `unix:${join(dir, `r${i}.sock`)}`
    const { replicaOptions = [] } = options
    const process = new DroverProcess(
      'replica',
      ...['--id', `r${i}`, ...fromGenesis, '--feed', feedAddress, '--datadir', join(dir, `r${i}`)],
      ...[
        '--port',
        String(port),
        '--listen',
        link,
        '--state-history',
        String(options.horizon ?? 128),
        ...common,
      ],
      ...(!options.isFromGenesis || options.linksReplicas ? ['--masters', masterLinks.join(',')] : []),
      ...(typeof replicaOptions === 'function' ? replicaOptions(i - 1) : replicaOptions),
      ...(i === (options.replicas ?? 2) ? (options.lastReplica ?? []) : []),
    )
    replicas.push({ process, link, url: `http://127.0.0.1:${port}` })
  }
  const local = options.isCombined ? replicas[0] : undefined
  const gateway = new DroverProcess(
    'gateway',
    ...['--port', String(gatewayPort), '--replicas', replicas.map(({ link }) => link).join(',')],
    ...['--masters', masterLinks.map(options.masterAddress ?? String).join(','), ...common],
    ...(options.gatewayOptions ?? []),
    ...(local === undefined ? [] : ['--', ...local.process.args]),
  ).withEnv(options.gatewayEnv ?? {})
  if (local !== undefined) local.process = gateway
  const separate = replicas.filter((replica) => replica !== local).map(({ process }) => process)
  const all = [gateway, ...separate, ...masters, feed]
  if (options.release !== undefined) for (const one of all) one.from(options.release)

  const stop = async (): Promise<void> => {
    for (const process of all) await process.stop()
    if (options.dir === undefined) rmSync(dir, { recursive: true, force: true })
  }
  try {
    if (options.feed === undefined) await feed.start()
    if (options.onFeed !== undefined) {
      const log = await openFeed(true)()
      await options.onFeed(log)
      await log.close()
    }
    await Promise.all([...masters.map((master) => master.start()), startInGroups(separate), gateway.start()])
    // A gateway reports that it is ready without waiting for its replica.
    if (local !== undefined) await waitFor('the replica', START_MS, () => fetch(`${local.url}/ready`))
  } catch (error) {
    const logs = all.map((process) => `--- ${process.args[0]}\n${process.log.slice(-3_000)}`).join('\n')
    await stop()
    throw new Error(`the cluster did not start\n${logs}`, { cause: error })
  }
  return {
    dir,
    feed,
    feedAddress,
    feedMetrics: `http://127.0.0.1:${metricsPort}`,
    openFeed: openFeed(false),
    master: masters[0] as DroverProcess,
    masters,
    operators,
    replicas,
    gateway: { process: gateway, url: `http://127.0.0.1:${gatewayPort}` },
    stop,
  }
}

async function startInGroups(processes: readonly DroverProcess[]): Promise<void> {
  for (let from = 0; from < processes.length; from += START_CONCURRENCY)
    await Promise.all(processes.slice(from, from + START_CONCURRENCY).map((process) => process.start()))
}
