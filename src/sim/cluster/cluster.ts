/**
 * Assembles a simulated cluster: execution clients, masters, a feed host, replicas and gateways, each running
 * as a simulated process.
 */
import type { Gateway } from '#gateway/gateway.ts'
import type { BlockBuilder } from '#sim/client/block-builder.ts'
import { createSimClient, type SimClient } from '#sim/client/client.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import { KEPT_STATES } from '#sim/client/state-answers.ts'
import { SimStore } from '#sim/head-switch/store.ts'
import type { Network } from '#sim/net/network.ts'
import { createSimDisk, type SimDisk } from '#sim/storage/disk.ts'
import { createStoreDisk, type StoreDisk, type StoreFaults } from '#sim/storage/key-value.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { auditorProgram } from './auditor.ts'
import { keepForOtherFeed } from './cold-state.ts'
import { createFeedWatch, type FeedWatch } from './feed-watch.ts'
import { feedHostProgram } from './feed-host.ts'
import { gatewayProgram } from './gateway.ts'
import { masterProgram } from './master.ts'
import type { Tries } from '#sim/scenario/options.ts'
import { replicaProgram } from './replica.ts'
import { createWrongness, type Wrongness } from './wrong-replica.ts'
import type { Lying } from '#sim/fault/liar.ts'

export interface Cluster {
  readonly feed: SimProcess
  readonly gateways: readonly SimProcess[]
  /** The control store. Used only if there are several gateways. */
  readonly store: SimStore
  readonly masters: readonly Machine[]
  readonly replicas: readonly Replica[]
  readonly clients: readonly { readonly process: SimProcess; readonly client: SimClient }[]
  /** All processes except the auditor. */
  readonly processes: readonly SimProcess[]
  readonly feedDisk: SimDisk
  readonly watch: FeedWatch
  /** Number of RPC threads per replica. */
  readonly streams: number
  readonly horizonBlocks: number
  readonly isAttached: boolean
  readonly lying: Lying | undefined
  /**
   * Returns the running instance of the gateway at `index` (by default the first), or undefined if it is
   * down.
   */
  runningGateway(place?: number): Gateway | undefined
  start(): void
}

/** A process with a store. */
export interface Machine {
  readonly process: SimProcess
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  /** True if the store maintains a state trie. */
  readonly trie: boolean
}

export interface Replica extends Machine {
  /** Base store for state fetched on demand. Used only if the feed did not start at genesis. */
  readonly base: StoreDisk
  readonly wrongness: Wrongness
}

export interface ClusterOptions {
  readonly lying: Lying | undefined
  readonly tries: Tries | undefined
  readonly gateways: number
  readonly masters: number
  readonly replicas: number
  readonly heartbeatMs: number
  readonly streams: number
  readonly partBytesMax: number
  readonly horizonBlocks: number
  /** True if the feed starts at a block of already running nodes, and no process has the genesis. */
  readonly isAttached: boolean
}

export function createCluster(
  options: ClusterOptions,
  parts: {
    readonly world: World
    readonly network: Network
    readonly consensus: Consensus
    readonly builder: BlockBuilder
  },
): Cluster {
  const { world, network, consensus, builder } = parts
  const genesis = options.isAttached ? undefined : builder.genesis
  const keptStates = options.isAttached ? KEPT_STATES : Number.POSITIVE_INFINITY
  const watch = createFeedWatch(world)
  const feedDisk = createSimDisk(world.random.child('feed disk'))
  const feed = new SimProcess('feed', world, feedHostProgram({ disk: feedDisk, network, watch }))
  const clients = numbered(options.masters, (i) => {
    const client = createSimClient(i, {
      ...{ consensus, network, keptStates },
      random: world.random.child(`client ${i}`),
    })
    return { client, process: new SimProcess(`client-${i}`, world, client.program) }
  })
  const machine = (
    name: string,
    trie: boolean,
    program: (disk: StoreDisk, faults: StoreFaults) => ReturnType<typeof masterProgram>,
  ) => {
    const disk = createStoreDisk()
    const faults: StoreFaults = { killAtCommit: 0, killInSwitch: 0, full: false }
    return { disk, faults, trie, process: new SimProcess(name, world, program(disk, faults)) }
  }
  const { lying } = options
  const urlOf = (i: number): string => (clients[i % clients.length] as (typeof clients)[number]).client.url
  const masters = numbered(options.masters, (i) => {
    const trie = options.tries?.masters[i] === true
    return machine(`master-${i}`, trie, (disk, faults) =>
      masterProgram({
        trie,
        clientUrl: urlOf(i),
        clientId: urlOf(i === lying?.liar ? i + 1 : i),
        agree: lying?.agree,
        liesFrom: i === lying?.liar ? lying.from : undefined,
        heartbeatMs: options.heartbeatMs,
        partBytesMax: options.partBytesMax,
        genesis,
        network,
        disk,
        faults,
        random: world.random.child(`master disk ${i}`),
        folder: createSimDisk(world.random.child(`master folder ${i}`)),
        watch: watch.watch,
      }),
    )
  })
  const replicas = numbered(options.replicas, (i) => {
    const trie = options.tries?.replicas[i] === true
    const wrongness = createWrongness()
    const base = createStoreDisk()
    if (options.isAttached && world.random.child(`old base ${i}`).chance(0.5)) keepForOtherFeed(base)
    const made = machine(`replica-${i}`, trie, (disk, faults) =>
      replicaProgram({
        wrongness,
        trie,
        base,
        masters: masters.map(({ process }) => process.name),
        streams: options.streams,
        horizonBlocks: options.horizonBlocks,
        genesis,
        network,
        disk,
        faults,
        random: world.random.child(`replica disk ${i}`),
      }),
    )
    return { ...made, base, wrongness }
  })
  const running: Gateway[] = []
  const store = new SimStore(world)
  const gateways = numbered(
    options.gateways,
    (i) =>
      new SimProcess(
        i === 0 ? 'gateway' : `gateway-${i}`,
        world,
        gatewayProgram({
          replicas: replicas.map(({ process }) => process.name),
          masters: masters.map(({ process }) => process.name),
          network,
          store: options.gateways > 1 ? store : undefined,
          started: (started) => {
            running[i] = started
          },
        }),
      ),
  )
  const auditor = new SimProcess('auditor', world, auditorProgram({ network, watch }))
  const processes = [
    feed,
    ...clients.map(({ process }) => process),
    ...masters.map(({ process }) => process),
    ...replicas.map(({ process }) => process),
    ...gateways,
  ]
  return {
    feed,
    gateways,
    store,
    masters,
    replicas,
    clients,
    processes,
    feedDisk,
    watch,
    streams: options.streams,
    horizonBlocks: options.horizonBlocks,
    isAttached: options.isAttached,
    lying,
    runningGateway: (place = 0) => (gateways[place]?.isUp() ? running[place] : undefined),
    start() {
      auditor.start()
      for (const process of processes) process.start()
    },
  }
}

function numbered<T>(count: number, make: (i: number) => T): T[] {
  return Array.from({ length: count }, (_, i) => make(i))
}
