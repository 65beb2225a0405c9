/** What a gateway is started with: its settings, and the I/O of its process, which is real or simulated. */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { ScrapableMeter } from '#base/io/meter.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { Directory } from '#cluster/link/directory.ts'
import type { LocalReplica } from '#cluster/link/local.ts'
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import type { Tracer } from '#base/telemetry/tracing/tracer.ts'
import type { FilterPeers } from './filters/shared-filters.ts'
import type { EndpointDeps } from './forward/endpoint.ts'
import type { MethodLists } from './forward/prefer-node.ts'
import type { MaxLag } from './group/freshness.ts'
import type { GatewayGroupDeps } from './group/gateway-group.ts'
import type { GroupSettings } from './group/options.ts'
import type { GroupStore } from './group/store.ts'
import type { HeadDeps } from './head/chosen-head.ts'
import type { MainPort } from './threads/worker-messages.ts'
import type { Monitoring } from './metrics.ts'
import type { GatewayOptions } from './options.ts'
import type { ResumeDeps } from './routing/resumed-stream.ts'
import type { SharedChoice } from './shared-choice.ts'
import type { Totals } from './status/totals.ts'
import type { SendOptions } from './transactions/send.ts'
import type { Tracking } from './transactions/tracker.ts'

export interface GatewaySettings extends GatewayOptions, ForwardLists, SendOptions {
  readonly id: string
  /** This process's share of `gatewayLimits.requestsQueuedMax`. */
  readonly requestsQueuedMax: number
  /** Size of the response cache. Undefined disables it. */
  readonly cacheBytes?: number
  /** The lag beyond which `/ready` fails. */
  readonly maxLag?: MaxLag | undefined
  /** The cluster's secret; undefined if all members are on this machine. */
  readonly secret: string | undefined
}

/** What both the main thread and the workers of a gateway need. */
interface ThreadDeps {
  readonly transport: Transport
  /** The addresses of the replicas and masters. */
  readonly directory: Directory
  /** True if gossip fills the directory. */
  readonly usesGossip?: boolean
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: ScrapableMeter
}

/** What a gateway's main thread needs (`main.ts`). */
export interface GatewayMainDeps extends ThreadDeps {
  /** Undefined for a standalone gateway, which belongs to no gateway group. */
  readonly sharing?: GroupConfig | undefined
  /** Stores the served head across restarts. Undefined if the gateway has no directory to write to. */
  readonly durableHead?: HeadDeps['durableHead']
  /** The table in which connections record the state of their peers. */
  readonly peers?: PeerTable
}

/** What a gateway's worker needs, besides its connection to the main thread. */
export interface GatewayDeps extends ThreadDeps {
  /** Set if this process is one of several that form the gateway. */
  readonly worker?: WorkerDeps | undefined
  /**
   * Returns the replica that runs in this thread, if there is one now. The gateway must still find it in `directory`
   * and connect to it. Reads for the stream of this thread are then function calls.
   */
  readonly local?: (() => LocalReplica | undefined) | undefined
  /** The URLs of the upstreams and of the relays for private transactions, and the HTTP client for them. */
  readonly outside?:
    | Readonly<Record<'upstream' | 'relay', readonly string[]> & Pick<EndpointDeps, 'http' | 'sizeLimits'>>
    | undefined
  /** Detects memory pressure. Without it, the gateway assumes that there is none. */
  readonly memory?: MemoryGuard
  readonly budget?: MemoryBudget
  /**
   * The checksum with which a streamed response is resumed on another replica. Without it, such a response
   * fails when its replica does.
   */
  readonly checksum?: ResumeDeps['checksum']
  /**
   * Returns the current lists of methods for `--prefer-node` and `--skip-self-check`. Without it, the gateway
   * runs no self-check, which compares the replicas' answers with a node's.
   */
  readonly methodLists?: (() => MethodLists) | undefined
  /** Undefined if tracing is off. */
  readonly tracer?: Tracer | undefined
}

/**
 * The I/O, metrics and conditions of a worker, which every component of it may use. A component
 * that needs another one gets it as a separate dependency.
 */
export type Environment = GatewayDeps & Monitoring & { readonly main?: MainPort; readonly sole?: SoleReplica }

/**
 * Where a worker gets its head: from the gateway's main thread or, behind a replica's own port, from that replica. It is
 * then the only member, and `directory` is empty.
 */
export type HeadSource = { readonly main: MainPort } | { readonly sole: SoleReplica }

/** What a gateway needs to join a gateway group. */
export interface GroupConfig {
  readonly settings: Omit<GroupSettings, 'id' | 'secret'>
  readonly control: GroupStore
  /** The file that keeps the state of the coordinator's election across restarts. */
  readonly hardState?: GatewayGroupDeps['hardState']
}

/** What connects a worker to the other workers of its gateway. */
export interface WorkerDeps {
  /** True for the one worker that rebroadcasts transactions, and runs the self-check. */
  readonly isFirst: boolean
  /** The address of the master that serves reads of `pending`. */
  readonly pendingMaster?: SharedChoice<string>
  /** Exchanges filter calls with the other workers. */
  readonly filters: FilterPeers
  /** The tracker of accepted transactions, which all workers share. */
  readonly tracking: Tracking
  /** Returns the last known traffic of all workers together. */
  readonly totals: () => Totals | undefined
  /** Brings `totals` up to date. */
  readonly refreshTotals: () => Promise<void>
}
