/**
 * The one document that the page draws. It is sent whole each time, so the browser merges nothing, and a page that was away for an hour is
 * right with the next message. Times are milliseconds since 1970, durations milliseconds, sizes bytes. `null` means "not known".
 */
export interface ClusterStatus {
  readonly at: number
  readonly chain: {
    readonly id: number | null
    /** Median time between two of the newest blocks. */
    readonly blockTimeMs: number | null
    /** The cluster began beside a running node, which alone has all state. */
    readonly hasHoles: boolean
  }
  readonly verdict: Verdict
  readonly served: ServedHead | null
  /** From top to bottom as blocks travel: client, masters, replicas, gateway. */
  readonly members: readonly Member[]
  /** Oldest first, in the order in which the client had them: replaced ones stay in their place. */
  readonly blocks: readonly BlockJourney[]
  /** Newest first. */
  readonly events: readonly Happening[]
  readonly traffic: Traffic
  /** Null unless the cluster began beside a running node. */
  readonly independence: Independence | null
  /** What a person may try; null if the cluster is no dev cluster. */
  readonly dev: DevOffers | null
}

export interface Independence {
  /** Each replica's progress in copying data from before the feed. */
  readonly fills: readonly {
    readonly id: string
    readonly what: string
    /** 1 when it is whole. */
    readonly share: number
    readonly leftMs: number | null
  }[]
  /** What only the execution client can answer. */
  readonly needsClient: readonly string[]
}

export type Level = 'good' | 'watch' | 'bad'

export interface Verdict {
  readonly level: Level
  /** One sentence that describes the situation. */
  readonly title: string
  /** The effect on users. */
  readonly effect: string
  readonly since: number | null
  /** What a person should do now; null for nothing. */
  readonly advice: string | null
}

export interface ServedHead {
  readonly number: number
  readonly safe: number | null
  readonly finalized: number | null
  /** Moves to a lower number since the gateway's start. */
  readonly stepsDown: number | null
}

export type MemberState =
  | 'at head'
  | 'catching up'
  | 'draining'
  | 'maintaining'
  | 'gone'
  | 'standing still'
  | 'starting'
export type MemberRole = 'client' | 'master' | 'replica' | 'gateway'

/** The facts about a member that its gateway alone can give. They are enough for a verdict. */
export interface Standing {
  readonly id: string
  readonly role: MemberRole
  readonly state: MemberState
  readonly since: number | null
  /** Lag in blocks: of a master behind its client, or of a replica behind the feed. */
  readonly behind: number | null
  /** Time until a lagging member has caught up, at the pace of the last seconds. */
  readonly levelInMs: number | null
  /** Of a master: it publishes now. Of a replica: the gateway asks it. */
  readonly active: boolean
  /** Codes of the conditions that it is in (telemetry/condition-table.ts). */
  readonly conditions: readonly string[]
}

export interface Member extends Standing {
  /** The link address of a replica or master. */
  readonly address: string | null
  readonly head: number | null
  /** Version of the execution client. */
  readonly version: string | null
  /** Times of the last minutes in which it was not at the head, the newest last; `to` is null while it lasts. */
  readonly away: readonly Absence[]
  readonly cost: Cost | null
}

export interface Absence {
  readonly state: MemberState
  readonly from: number
  readonly to: number | null
}

export interface Cost {
  /** Share of one processor core: 1 is all of it. */
  readonly cores: number | null
  readonly memoryBytes: number
  readonly diskBytes: number | null
}

export interface BlockJourney {
  readonly number: number
  readonly hash: string
  readonly transactions: number | null
  /** When the client got the block. */
  readonly bornAt: number
  /** Its frame was whole on the feed, and who wrote it. */
  readonly published: { readonly at: number; readonly by: string; readonly bytes: number } | null
  /** Replica → when its store had it. */
  readonly applied: Readonly<Record<string, number>>
  /** The served head reached it. */
  readonly servedAt: number | null
  /** A reorganisation put another block in its place. */
  readonly replaced: boolean
}

export interface Happening {
  readonly at: number
  readonly level: Level
  readonly text: string
}

export interface Traffic {
  /** Requests in each of the last 60 seconds, the newest last. */
  readonly perSecond: readonly number[]
  /** Over the last minute, the busiest first. */
  readonly methods: readonly MethodLoad[]
  /** Time to answer at the gateway, over the last minute. */
  readonly p50Ms: number | null
  readonly p99Ms: number | null
  /** Requests of the last minute that were refused or got no answer. */
  readonly failed: number | null
}

export interface MethodLoad {
  readonly method: string
  readonly perSecond: number
  readonly p50Ms: number | null
  readonly p99Ms: number | null
}

export interface DevOffers {
  /** Members that may be killed. They are started again. */
  readonly kill: readonly string[]
  /** How many blocks may be replaced at once; 0 beside a running client. */
  readonly replaceBlocks: number
  /** A request to paste into a terminal. */
  readonly request: string
}
