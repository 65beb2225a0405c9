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

/** The complete status of a cluster at time `at`. */
export interface ClusterStatus extends Network {
  readonly at: number
  readonly chain: {
    /** The chain ID. It is a decimal string if it is 2^53 or more. */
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
  /** Recent blocks in order of arrival at the node, oldest first. Reorged blocks keep their position. */
  readonly blocks: readonly BlockTimeline[]
  /** Recent events, newest first. */
  readonly events: readonly ClusterEvent[]
  readonly traffic: Traffic
  /** Where the recent reads were served. Null while no gateway responds. */
  readonly reads: Reads | null
  /** The load on nodes and replicas. Null if no member reports its load. */
  readonly load: Load | null
  /** The stores of the masters, the embedded feed and the replicas. */
  readonly stores: readonly StoreSize[]
  /** The results of the gateways' self-check, which compares a sample of replicas' responses with a node's. */
  readonly selfCheck?: SelfCheckReport | undefined
  /**
   * A description of how many calls replicas serve although the chain's rules are not trusted (portable
   * calls), and of the sample of them that was checked at the node. Null while the rules are trusted.
   */
  readonly portableCalls?: string | null
  /** How far back the replicas serve state. Null if none that holds state is reachable. */
  readonly history?: History | null
  /** What the node still serves. Null unless the cluster is attached to a running node. */
  readonly independence: Independence | null
  /** The commands that the page may send. Null outside of a dev cluster. */
  readonly dev: DevCapabilities | null
}

/** The connectivity between the members, the feed, the control store and the nodes. */
export interface Network {
  /** The network paths that have failed, at most 1,000. */
  readonly unreachable: readonly UnreachablePath[]
  /** A summary of `unreachable` in a few sentences, without full stops. */
  readonly summary: readonly string[]
  /** The hosts that run several processes, none of which is reachable from any member that responded. */
  readonly lostHosts: readonly string[]
  /** The feed host or the Kafka brokers. Null if no report mentions the feed. */
  readonly feed: { readonly kind: 'embedded' | 'kafka'; readonly members: readonly Endpoint[] } | null
  /** The control store and its members. Null if the cluster has none. */
  readonly control: {
    readonly kind: 'built-in' | 'etcd'
    /** The leader's address. Null if there is none, and always for etcd, whose leader is not known. */
    readonly leader: string | null
    readonly hasQuorum: boolean
    readonly members: readonly Endpoint[]
  } | null
  /** The round-trip times between pairs of hosts, longest first, at most 1,000. */
  readonly roundTrips: readonly { readonly from: string; readonly to: string; readonly ms: number }[]
  /**
   * The members that sent a report, grouped by version and commit. There are several groups during an
   * upgrade.
   */
  readonly releases: readonly { readonly release: string; readonly ids: readonly string[] }[]
}

/** A feed host, a Kafka broker or a member of the control store. */
export interface Endpoint {
  /** The endpoint's address. */
  readonly id: string
  /** True if any member reaches it. */
  readonly isReachable: boolean
}

/** A connection that one process needs but cannot open. */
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

/**
 * What callers get at a gateway. `stale head` means that the served head lags, so that `eth_syncing` reports
 * a sync. `finalized blocks only` means that the gateway has no read lease.
 */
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
  /**
   * The ways in which the gateway fails callers while it reports ready, so that load balancers keep using it.
   * `wallets` means that a method fails which wallets need: for nonces, sending transactions or receipts.
   */
  readonly failures: readonly ('stale reads' | 'transactions' | 'wallets' | 'most requests')[]
  /** Whether the gateway is connected to any master. Null if it knows no master. */
  readonly reachesMaster: boolean | null
}

/** The state history of the cluster. */
export interface History {
  /** The oldest block whose state a replica serves. */
  readonly from: number
  /** The number of replicas with the full state that have it. */
  readonly copies: number
  readonly replicas: readonly { readonly id: string; readonly from: number }[]
}

/** How far an attached cluster is from serving reads without its node. */
export interface Independence {
  /** Each replica's progress in state sync, the build of its trie, block backfill and the import of history. */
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
 * The severity of a `Verdict` or an event. In a `Verdict`, `critical` means that callers behind a load
 * balancer are affected, `warning` that they are served although something is wrong, and `unknown` that the
 * reports which arrived do not show which is the case.
 */
export type Level = 'ok' | 'warning' | 'critical' | 'unknown'

/** The summary of the cluster's health, shown as the headline: its most severe problem, or that it is healthy. */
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
  /** A gateway that serves no reads at the head. */
  | 'refusing'
  /** Its report did not arrive, but it may be working. */
  | 'unknown'
  | 'stalled'
  | 'starting'
export type MemberRole = 'client' | 'master' | 'replica' | 'gateway'

/** The part of a member's status from which the `Verdict` is computed. */
export interface MemberSummary {
  readonly id: string
  readonly role: MemberRole
  readonly state: MemberState
  readonly since: number | null
  /** Lag in blocks: of a master behind its node, or of a replica behind the feed. */
  readonly behind: number | null
  /** Estimated time until a lagging member has caught up, at its rate of the last few seconds. */
  readonly catchUpMs: number | null
  /**
   * Whether the member is in use. An active master is the leader, although any master may publish the next
   * block. An active replica is one to which a gateway routes requests. The active gateway is the one that
   * represents all gateways in the dashboard's timeline.
   */
  readonly active: boolean
  /** Codes of its active conditions (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
  /** Why the member is not known to be ready. Absent if it has reported that it is ready. */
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

/** The disk space of a member's data directory. That of a master has its local store. */
export interface StoreSize {
  readonly id: string
  readonly role: 'master' | 'feed' | 'replica'
  readonly bytes: number
  /** Its growth at the rate of the last hour. Null during the member's first five minutes. */
  readonly bytesPerDay: number | null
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
  /** The share of each source that served any reads: `gateway`, `cache`, `replica`, `node` or `upstream`. */
  readonly sources: readonly { readonly source: string; readonly share: number }[]
  /** The methods that were forwarded most often, most frequent first. */
  readonly forwarded: readonly { readonly method: string; readonly reason: string; readonly share: number }[]
}

/** The load on the nodes and the replicas over the last minute. It covers the members that reported theirs. */
export interface Load {
  /** One sentence on what is saturated and what to add. Null if no member reports its saturation. */
  readonly saturation: { readonly isSaturated: boolean; readonly text: string } | null
  /**
   * The rate of calls to all gateways together. Each call of a batch counts. Null if a gateway's report lacks
   * it.
   */
  readonly callsPerSecond: number | null
  readonly nodes: readonly NodeLoad[]
  /**
   * The contracts, functions and API keys that cause the most calls to the node, a few of each kind. Null if
   * the reports came through a gateway's public port, which omits them.
   */
  readonly consumers: readonly NodeConsumer[] | null
  /** One row for each replica. */
  readonly replicas: readonly ReplicaLoad[]
  /** The rows of `replicas`, with replicas of the same kind and a similar load merged into one row. */
  readonly replicaGroups: readonly ReplicaLoad[]
}

/** What Drover sends to one node. */
export interface NodeLoad {
  /** The names of the node's masters, joined as in `m1 and m2`. */
  readonly masters: string
  readonly requestsPerSecond: number
  /**
   * The reasons for which requests were sent to the node, most requests first. See
   * master/client/request-count.ts.
   */
  readonly causes: readonly { readonly cause: string; readonly requestsPerSecond: number }[]
}

/** The load of one replica, or the mean of several. */
export interface ReplicaLoad {
  /** The names of the replicas, joined as in `r1 and r2`. */
  readonly replicas: string
  /** How much state the replica has. An `index` replica has none, and stores only transactions, receipts and logs. */
  readonly kind: 'complete' | 'syncing' | 'on demand' | 'index' | 'unknown'
  readonly callsPerSecond: number
  readonly cores: number
  /** Heavy calls that are waiting for a compute thread. */
  readonly queuedCalls: number
  /**
   * The share of its calls that needed no state to be fetched. Null with the full state, or without calls.
   */
  readonly hitRatio: number | null
  /** The share of the last 10 s for which its busiest kind of thread was busy. */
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

/** The commands that a dev cluster currently accepts from the dashboard. */
export interface DevCapabilities {
  /** Ids of the members that may be stopped. They include `client` if the cluster runs its own anvil. */
  readonly stoppable: readonly string[]
  /** Ids of the members that the dashboard has stopped. They stay down until they are started again. */
  readonly stopped: readonly string[]
  /** Depth of the reorg that may be triggered; 0 if the node is stopped or is not the cluster's own. */
  readonly replaceBlocks: number
  /** The command for the on-demand replica that applies now. Absent if the cluster can have none. */
  readonly onDemand?: 'addReplica' | 'removeReplica' | undefined
  /** An example request to paste into a terminal. */
  readonly request: string
}
