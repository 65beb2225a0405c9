/**
 * The status document: the contract between the dashboard's server and its web page.
 *
 * Every update carries the complete document, so the browser merges nothing and is current after one message,
 * however long it was disconnected. Times are Unix milliseconds, durations are milliseconds and sizes are
 * bytes. `null` means unknown.
 */
import type { NodeConsumer } from '#cluster/link/node-consumers.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
export interface ClusterStatus extends Network {
  readonly at: number
  readonly chain: {
    /** A decimal string from 2^53 on. */
    readonly id: number | string | null
    /** Median interval between recent blocks. */
    readonly blockTimeMs: number | null
    /**
     * True if the cluster is attached to a running node and some replica does not have the full state yet.
     */
    readonly hasPartialState: boolean
  }
  readonly verdict: Verdict
  readonly served: ServedHead | null
  /** In the order in which blocks propagate: node, masters, replicas, gateways. */
  readonly members: readonly Member[]
  /** What callers get at each gateway. */
  readonly gateways: readonly Gateway[]
  /** In order of arrival at the node, oldest first. Reorged blocks keep their position. */
  readonly blocks: readonly BlockTimeline[]
  /** Newest first. */
  readonly events: readonly ClusterEvent[]
  readonly traffic: Traffic
  /** Null while no gateway responds. */
  readonly reads: Reads | null
  /** Null if no member reports its load. */
  readonly load: Load | null
  readonly selfCheck?: SelfCheckReport | undefined
  /** Without trusted rules: the share of calls that replicas serve all the same, and the samples that were checked. */
  readonly portableCalls?: string | null
  /** Null unless the cluster is attached to a running node. */
  readonly independence: Independence | null
  /** The commands that the page may send. Null outside of a dev cluster. */
  readonly dev: DevCapabilities | null
}

/** Who reaches whom. */
export interface Network {
  /** Empty while all is well. At most 1,000. */
  readonly unreachable: readonly UnreachablePath[]
  /** The same in a few sentences, without full stops. */
  readonly summary: readonly string[]
  /** Hosts of several processes, none of which is reached by any member that responded. */
  readonly lostHosts: readonly string[]
  /** Null if no report mentions it. */
  readonly feed: { readonly kind: 'embedded' | 'kafka'; readonly members: readonly Endpoint[] } | null
  /** Null without a control store. */
  readonly control: {
    readonly kind: 'built-in' | 'etcd'
    /** Unknown for etcd. */
    readonly leader: string | null
    readonly hasQuorum: boolean
    readonly members: readonly Endpoint[]
  } | null
  /** Between pairs of hosts, longest first. At most 1,000. */
  readonly roundTrips: readonly { readonly from: string; readonly to: string; readonly ms: number }[]
  /** The members that sent a report, by their version and commit. There are several during an upgrade. */
  readonly releases: readonly { readonly release: string; readonly ids: readonly string[] }[]
}

export interface Endpoint {
  /** Its address. */
  readonly id: string
  /** True if any member reaches it. */
  readonly isReachable: boolean
}

export interface UnreachablePath {
  /** A member's id, or `here` for the command or the dashboard. */
  readonly from: string
  readonly fromRole: Role
  readonly fromHost: string | null
  /** A member's id, the address of a feed host, broker or control member, `client`, or `feed` for the whole feed. */
  readonly to: string
  readonly toRole: Role
  readonly toHost: string | null
  readonly since: number | null
  readonly error: string | null
}

export type Role = MemberRole | 'feed' | 'control' | 'operator'

/** What callers get at a gateway. */
export type Service = 'serving' | 'stale head' | 'through the node' | 'finalized blocks only' | 'refusing'

export interface Gateway {
  readonly id: string
  readonly host: string | null
  /** `unknown` without a current report from the gateway itself. */
  readonly service: Service | 'unknown'
  /** Whether its `/ready` returns 200. */
  readonly isReady: boolean | null
  /** Why it is not ready, or has no read lease. */
  readonly reason: string | null
  readonly isCoordinator: boolean
  readonly head: number | null
  readonly requestsPerSecond: number | null
  /** True if more than a stray request has failed in the last few seconds. */
  readonly isFailingRequests: boolean
  /** The methods whose latest calls have all failed. */
  readonly failingMethods: readonly string[]
  /** The ways in which it fails callers although it is ready, so that no load balancer avoids it. */
  readonly failures: readonly ('stale reads' | 'transactions' | 'wallets' | 'most requests')[]
  /** Null if it knows no master. */
  readonly reachesMaster: boolean | null
}

/** How far an attached cluster is from serving reads without its node. */
export interface Independence {
  /** Each replica's progress in state sync, the build of its trie and block backfill. */
  readonly syncProgress: readonly {
    readonly id: string
    readonly what: string
    /** Completed fraction, from 0 to 1. */
    readonly share: number
    readonly leftMs: number | null
  }[]
  /** The masters that prove blocks on a local store, separated by commas. */
  readonly provingLocally: string
  /** Descriptions of the requests that only the node can serve. */
  readonly needsClient: readonly string[]
}

/**
 * In a verdict, `critical` means that callers behind a load balancer are affected, `warning` that they are served
 * although something is wrong, and `unknown` that the reports which arrived do not show which is the case.
 */
export type Level = 'ok' | 'warning' | 'critical' | 'unknown'

export interface Verdict {
  readonly level: Level
  /** One sentence that describes the situation. */
  readonly title: string
  /** The effect on users. */
  readonly effect: string
  readonly since: number | null
  /** The action that an operator should take, or null if none is needed. */
  readonly advice: string | null
}

export interface ServedHead {
  readonly number: number
  readonly safe: number | null
  readonly finalized: number | null
  /** How often the served head has moved to a lower block number since the gateway started. */
  readonly rollbacks: number | null
}

export type MemberState =
  | 'at head'
  | 'catching up'
  | 'draining'
  | 'maintaining'
  /** No member that responded reaches it. */
  | 'down'
  /** The cluster file lists it, but no member has seen it. */
  | 'missing'
  /** A master whose id the feed excludes. */
  /** A gateway that serves no reads at the head. */
  | 'refusing'
  /** Its report did not arrive, but it may be working. */
  | 'unknown'
  | 'stalled'
  | 'starting'
export type MemberRole = 'client' | 'master' | 'replica' | 'gateway'

/** The part of a member's status from which the verdict is computed. */
export interface MemberSummary {
  readonly id: string
  readonly role: MemberRole
  readonly state: MemberState
  readonly since: number | null
  /** Lag in blocks: of a master behind its node, or of a replica behind the feed. */
  readonly behind: number | null
  /** Estimated time until a lagging member has caught up, at its rate of the last few seconds. */
  readonly catchUpMs: number | null
  /** For a master: it published the head, which any master may do next. For a replica: a gateway routes requests to it. For a gateway: it stands for all in the timeline. */
  readonly active: boolean
  /** Codes of its active conditions (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
  /** Present unless it has reported that it is ready. */
  readonly notReadyReason?: string | undefined
}

export interface Member extends MemberSummary {
  /** Its internal address. */
  readonly address: string | null
  readonly head: number | null
  /** Present for an on-demand replica. */
  readonly isOnDemand?: true
  /** Version of the node. */
  readonly version: string | null
  /** Recent periods in which the member was not at the head, newest last. `to` is null for an ongoing one. */
  readonly outages: readonly Outage[]
  readonly cost: ResourceUsage | null
}

export interface Outage {
  readonly state: MemberState
  readonly from: number
  readonly to: number | null
}

export interface ResourceUsage {
  /** CPU usage, where 1 is one full core. */
  readonly cores: number | null
  readonly memoryBytes: number
  readonly diskBytes: number | null
}

/** When a block reached each stage, from the node to the served head. */
export interface BlockTimeline {
  readonly number: number
  readonly hash: string
  readonly transactions: number | null
  /** When the node received the block. */
  readonly firstSeenAt: number
  /** When its frame was complete on the feed, which master published it, and its size. */
  readonly published: { readonly at: number; readonly by: string; readonly bytes: number } | null
  /** When each replica applied the block, by replica id. */
  readonly applied: Readonly<Record<string, number>>
  /** When the served head reached the block. */
  readonly servedAt: number | null
  /** True if a reorg has replaced the block. */
  readonly replaced: boolean
}

export interface ClusterEvent {
  readonly at: number
  readonly level: Level
  readonly text: string
}

/** Who served the gateway's reads in the last minute. Each share is a fraction of `total`, from 0 to 1. */
export interface Reads {
  readonly total: number
  /** The share that needed no node and no upstream. Null if there were no reads. */
  readonly withoutNode: number | null
  /** The share that replicas served, but that was also compared with a dev node. */
  readonly compared: number
  /** Those of `gateway`, `cache`, `replica`, `node` and `upstream` that served any. */
  readonly sources: readonly { readonly source: string; readonly share: number }[]
  /** The methods that were forwarded most often, most frequent first. */
  readonly forwarded: readonly { readonly method: string; readonly reason: string; readonly share: number }[]
}

/** The load on the nodes and the replicas over the last minute. It covers the members that reported theirs. */
export interface Load {
  /** One sentence on what is saturated and what to add. Null if no member reports its saturation. */
  readonly saturation: { readonly isSaturated: boolean; readonly text: string } | null
  /** What callers send to all gateways. Each call of a batch counts. Null if a gateway's report lacks it. */
  readonly callsPerSecond: number | null
  readonly nodes: readonly NodeLoad[]
  /** The largest few of each kind. Null if the reports came through a gateway's public port. */
  readonly consumers: readonly NodeConsumer[] | null
  /** One row for each replica. */
  readonly replicas: readonly ReplicaLoad[]
  /** The same, with one row for the replicas of a kind whose load is alike. */
  readonly replicaGroups: readonly ReplicaLoad[]
}

/** What Drover sends to one node. */
export interface NodeLoad {
  /** The names of its masters, as a phrase. */
  readonly masters: string
  readonly requestsPerSecond: number
  /** The causes that occurred, most requests first. See master/client/request-count.ts. */
  readonly causes: readonly { readonly cause: string; readonly requestsPerSecond: number }[]
}

/** The load of one replica, or the mean of several. */
export interface ReplicaLoad {
  /** Their names, as a phrase. */
  readonly replicas: string
  readonly kind: 'complete' | 'syncing' | 'on demand' | 'index' | 'unknown'
  readonly callsPerSecond: number
  readonly cores: number
  /** Heavy calls that are waiting for a compute thread. */
  readonly queuedCalls: number
  /** The share of its calls for which it lacked no state. Null with the full state, or without calls. */
  readonly hitRatio: number | null
  readonly saturation: number | null
}

export interface Traffic {
  /** Requests in each of the last 60 seconds, the newest last. */
  readonly perSecond: readonly number[]
  /** Load per method over the last minute, busiest first. */
  readonly methods: readonly MethodLoad[]
  /** Latency at all gateways over the last minute. */
  readonly p50Ms: number | null
  readonly p99Ms: number | null
  /** Requests in the last minute that were rejected or received no response. */
  readonly failed: number | null
}

export interface MethodLoad {
  readonly method: string
  readonly perSecond: number
  readonly p50Ms: number | null
  readonly p99Ms: number | null
}

export interface DevCapabilities {
  /** Ids of the members that may be stopped. They include `client` if the cluster runs its own anvil. */
  readonly stoppable: readonly string[]
  /** Those that have been stopped, and stay down until they are started. */
  readonly stopped: readonly string[]
  /** Depth of the reorg that may be triggered; 0 if the node is stopped or is not the cluster's own. */
  readonly replaceBlocks: number
  /** The command for the on-demand replica that applies now. Absent if the cluster can have none. */
  readonly onDemand?: 'addReplica' | 'removeReplica' | undefined
  /** An example request to paste into a terminal. */
  readonly request: string
}
