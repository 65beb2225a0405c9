/**
 * Assembles a simulated cluster: nodes, masters, a feed host, replicas and gateways, each running
 * as a simulated process.
 */
import type { Gateway } from '#gateway/gateway.ts'
import type { BlockBuilder } from '#sim/client/block-builder.ts'
import { SimClient } from '#sim/client/client.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import type { Offer } from '#sim/client/offer.ts'
import { RETAINED_STATES } from '#sim/client/state-rpc.ts'
import { SimStore } from '#sim/head-switch/store.ts'
import type { Network } from '#sim/net/network.ts'
import { createSimDisk, type SimDisk } from '#sim/storage/disk.ts'
import { createStoreDisk, type StoreDisk, type StoreFaults } from '#sim/storage/key-value.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { auditorProgram } from './auditor.ts'
import { type ControlStore, createControlStore } from './control.ts'
import { seedStaleBase } from './state-fetch.ts'
import { createFeedMonitor, type FeedMonitor } from './feed-monitor.ts'
import { feedHostProgram } from './feed-host.ts'
import { gatewayProgram } from './gateway.ts'
import { createLocalStoreDisk, type LocalStoreDisk } from './local-store.ts'
import { masterProgram, type MasterSettings } from './master.ts'
import type { Tries } from '#sim/scenario/options.ts'
import { type ReplicaDeps, replicaProgram } from './replica.ts'
import { createCorruption, type Corruption } from './faulty-replica.ts'
import type { Dishonesty } from '#sim/fault/dishonest-master.ts'
import type { FollowPolicy } from '#gateway/head/machine/follow-node.ts'
import type { SimThread } from '#sim/world/thread.ts'
import type { MemberHealth } from './health.ts'

export interface Cluster {
  readonly feed: SimProcess
  readonly gateways: readonly SimProcess[]
  /** The number of workers of each gateway. */
  readonly gatewayWorkers: number
  /** The threads of each gateway's latest incarnation. */
  readonly gatewayThreads: readonly (readonly SimThread[] | undefined)[]
  /** A model of the control store. Several gateways use it, unless `control` has members. */
  readonly store: SimStore
  readonly control: ControlStore
  readonly isProduction: boolean
  readonly masters: readonly Master[]
  readonly replicas: readonly Replica[]
  readonly clients: readonly { readonly process: SimProcess; readonly client: SimClient }[]
  /** All processes except the auditor. */
  readonly processes: readonly SimProcess[]
  /** The latest incarnation of each master and replica, by name. */
  readonly health: Map<string, MemberHealth>
  readonly feedDisk: SimDisk
  /** The directories of masters and gateways, by process name. */
  readonly datadirs: Map<string, SimDisk>
  readonly losesPower: boolean
  readonly monitor: FeedMonitor
  /** Number of RPC threads per replica. */
  readonly streams: number
  readonly horizonBlocks: number
  readonly isAttached: boolean
  readonly dishonesty: Dishonesty | undefined
  /**
   * Returns the first worker of the gateway at `index` (by default the first), or undefined if it is
   * down.
   */
  runningGateway(index?: number): Gateway | undefined
  start(): void
}

/** A process with a store. */
export interface StatefulProcess {
  readonly process: SimProcess
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  /** True if the store maintains a state trie. */
  readonly trie: boolean
}

export interface Master extends Pick<StatefulProcess, 'process' | 'faults'> {
  readonly settings: MasterSettings
  /** The local store of a master that keeps one. */
  readonly local: LocalStoreDisk | undefined
}

export interface Replica extends StatefulProcess {
  /** Base store for state fetched on demand. Used only if the feed did not start at genesis. */
  readonly base: StoreDisk
  readonly corruption: Corruption
  readonly locals: ReplicaDeps['locals']
}

export interface ClusterOptions {
  readonly dishonesty: Dishonesty | undefined
  readonly tries: Tries | undefined
  /** Which masters of an attached cluster keep a local store. */
  readonly localStores: readonly boolean[]
  readonly gateways: number
  /** Default: 1. */
  readonly gatewayWorkers?: number
  /** Puts each gateway into the process of the replica with its index, if there is one. */
  readonly sharesProcesses?: boolean
  readonly masters: number
  readonly replicas: number
  readonly heartbeatMs: number
  readonly streams: number
  readonly partBytesMax: number
  readonly horizonBlocks: number
  /** True if the feed starts at a block of already running nodes, and no process has the genesis. */
  readonly isAttached: boolean
  /** Like reth, the nodes forget side chains and serve proofs only at their head. */
  readonly dropsBlocks: boolean
  /** What each node offers, on a chain with a fork. */
  readonly offers: readonly Offer[] | undefined
  /** The gateways' request timeout. */
  readonly requestTimeMaxMs: number
  /** Most checkers compare each served head with the feed, and so need `never`. */
  readonly followNode: FollowPolicy
  /** Gives gateways a disk. In other scenarios, they must keep their promises without one. */
  readonly losesPower: boolean
  /** Gives gateways their default limits and timers, and a control store with one member for each. */
  readonly isProduction: boolean
}

export interface ClusterDeps {
  readonly world: World
  readonly network: Network
  readonly consensus: Consensus
  readonly builder: BlockBuilder
}

export function createCluster(options: ClusterOptions, deps: ClusterDeps): Cluster {
  const { world, network, consensus } = deps
  const retainedStates = options.isAttached ? RETAINED_STATES : Number.POSITIVE_INFINITY
  const monitor = createFeedMonitor(world)
  const feedDisk = createSimDisk(world.random.child('feed disk'))
  const feed = new SimProcess('feed', world, feedHostProgram({ disk: feedDisk, network, monitor }))
  const clients = times(options.masters, (i) => {
    const client = new SimClient(i, {
      consensus,
      network,
      retainedStates,
      dropsBlocks: options.dropsBlocks,
      offer: options.offers?.[i],
      random: world.random.child(`client ${i}`),
    })
    return { client, process: new SimProcess(`client-${i}`, world, client.program) }
  })
  const health = new Map<string, MemberHealth>()
  const datadirs = new Map<string, SimDisk>()
  const datadirOf = (name: string, seed: string): SimDisk =>
    datadirs.set(name, createSimDisk(world.random.child(seed))).get(name) as SimDisk
  const masters = createMasters(options, { ...deps, clients, monitor, health, datadirOf })
  const gatewayName = (i: number): string => (i === 0 ? 'gateway' : `gateway-${i}`)
  const replicas = createReplicas(options, { ...deps, masters, health })
  const running: Gateway[] = []
  const gatewayThreads: (readonly SimThread[])[] = []
  const store = new SimStore(world)
  const { isProduction, gatewayWorkers = 1 } = options
  const control = createControlStore(isProduction ? options.gateways : 0, world, network)
  const sharedStore = options.gateways > 1 ? store : undefined
  const gateways = times(
    options.gateways,
    (i) =>
      new SimProcess(
        gatewayName(i),
        world,
        gatewayProgram({
          replicas: replicas.map(({ process }) => process.name),
          masters: masters.map(({ process }) => process.name),
          workers: gatewayWorkers,
          locals: options.sharesProcesses ? replicas[i]?.locals : undefined,
          world,
          network,
          requestTimeMaxMs: options.requestTimeMaxMs,
          isProduction,
          followNode: options.followNode,
          datadir: options.losesPower ? datadirOf(gatewayName(i), `gateway folder ${i}`) : undefined,
          store: isProduction ? control : sharedStore,
          onStart: (started, threads) => {
            running[i] = started
            gatewayThreads[i] = threads
          },
        }),
      ),
  )
  for (const [i, gateway] of options.sharesProcesses ? gateways.entries() : [])
    replicas[i]?.process.pauseWith(gateway)
  const auditor = new SimProcess('auditor', world, auditorProgram({ network, monitor }))
  const processes = [
    feed,
    ...clients.map(({ process }) => process),
    ...masters.map(({ process }) => process),
    ...replicas.map(({ process }) => process),
    ...control.members,
    ...gateways,
  ]
  return {
    feed,
    gateways,
    gatewayWorkers,
    gatewayThreads,
    store,
    control,
    isProduction,
    masters,
    replicas,
    clients,
    processes,
    health,
    feedDisk,
    datadirs,
    losesPower: options.losesPower,
    monitor,
    streams: options.streams,
    horizonBlocks: options.horizonBlocks,
    isAttached: options.isAttached,
    dishonesty: options.dishonesty,
    runningGateway: (index = 0) => (gateways[index]?.isUp() ? running[index] : undefined),
    start() {
      auditor.start()
      for (const process of processes) process.start()
    },
  }
}

function createMasters(
  options: ClusterOptions,
  deps: ClusterDeps &
    Pick<Cluster, 'clients' | 'monitor' | 'health'> & { datadirOf(name: string, seed: string): SimDisk },
): Master[] {
  const { world, network, consensus, builder, clients, monitor } = deps
  const genesis = options.isAttached ? undefined : builder.genesis
  const { dishonesty } = options
  const clientOf = (i: number): SimClient => (clients[i % clients.length] as (typeof clients)[number]).client
  return times(options.masters, (i) => {
    const settings: MasterSettings = {}
    const local = options.localStores[i] || genesis ? createLocalStoreDisk() : undefined
    const made = createStatefulProcess(`master-${i}`, { world, trie: true }, (_, faults) =>
      masterProgram({
        health: deps.health,
        settings,
        client: clientOf(i),
        clientId: clientOf(i).url,
        forgeFrom: i === dishonesty?.masterIndex ? dishonesty.from : undefined,
        heartbeatMs: options.heartbeatMs,
        partBytesMax: options.partBytesMax,
        genesis,
        localStore: local && { local, consensus, horizonBlocks: options.horizonBlocks },
        network,
        faults,
        random: world.random.child(`master disk ${i}`),
        datadir: deps.datadirOf(`master-${i}`, `master folder ${i}`),
        wrapLog(log, incarnation) {
          const wrapped = monitor.wrap(log, incarnation)
          const append: typeof wrapped.append = (records) => {
            local?.onAppend?.(records)
            return wrapped.append(records)
          }
          return { ...wrapped, append }
        },
      }),
    )
    return { ...made, local, settings }
  })
}

function createReplicas(
  options: ClusterOptions,
  deps: ClusterDeps & Pick<Cluster, 'masters' | 'health'>,
): Replica[] {
  const { world, network, builder, masters } = deps
  const genesis = options.isAttached ? undefined : builder.genesis
  return times(options.replicas, (i) => {
    const trie = options.tries?.replicas[i] === true
    const corruption = createCorruption()
    const locals: Replica['locals'] = []
    const base = createStoreDisk()
    if (options.isAttached && world.random.child(`old base ${i}`).chance(0.5)) seedStaleBase(base)
    const made = createStatefulProcess(`replica-${i}`, { world, trie }, (disk, faults) =>
      replicaProgram({
        health: deps.health,
        corruption,
        locals,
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
    return { ...made, base, corruption, locals }
  })
}

function createStatefulProcess(
  name: string,
  { world, trie }: { readonly world: World; readonly trie: boolean },
  program: (disk: StoreDisk, faults: StoreFaults) => ReturnType<typeof masterProgram>,
): StatefulProcess {
  const disk = createStoreDisk()
  const faults: StoreFaults = { killAtCommit: 0, killInSwitch: 0, full: false }
  return { disk, faults, trie, process: new SimProcess(name, world, program(disk, faults)) }
}

function times<T>(count: number, make: (i: number) => T): T[] {
  return Array.from({ length: count }, (_, i) => make(i))
}
