/**
 * What a member reports of itself for the cluster's status, and the reports of a whole cluster. A *collector*
 * (a command, a dashboard or a gateway) requests them from all members in one round, a *collection*.
 * Durations are measured by the reporter, so clocks need not agree.
 */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import { type ConditionCode, toConditionCode } from '#base/telemetry/condition-table.ts'
import { boundedArray, integer, parse, type Schema } from '#base/lib/schema.ts'
import type { PeerStatus } from '#cluster/net/peers.ts'
import type { NodeConsumer } from '#cluster/link/node-consumers.ts'
import { type GatewayReport, isGatewayReport } from '#cluster/status/gateway-report.ts'
import { withoutCalls } from '#cluster/link/without-calls.ts'

/** The maximum number of members from which reports are collected. */
export const MEMBERS_MAX = 2_048
const TEXT_CHARACTERS_MAX = 400

export const REPORTING_ROLES = ['master', 'replica', 'gateway', 'feed', 'control'] as const
export type ReportingRole = (typeof REPORTING_ROLES)[number]

/** The services of third-party software, which sends no report. */
export const EXTERNAL_SERVICES: readonly string[] = ['kafka', 'etcd']
/**
 * The services whose connections are short-lived. A failed one does not count as a path that the cluster
 * needs.
 */
export const OCCASIONAL_SERVICES: readonly string[] = ['gossip', 'state']

export interface MemberAddress {
  readonly name: string
  readonly role: ReportingRole
  readonly address: string
}

/** A member that the cluster file lists. */
export interface ExpectedMember extends MemberAddress {
  /** True if the member belongs on the machine that collects the reports. */
  readonly isLocal?: boolean
}

export interface MemberReport extends Omit<MemberAddress, 'role'> {
  /**
   * The member's role. A dashboard reports only the members that it knows, so that a collection can start
   * there.
   */
  readonly role: ReportingRole | 'dashboard'
  /** Other addresses at which the collector has reached it. */
  readonly aliases?: readonly string[] | undefined
  /** Its version and commit, such as `0.2.0+2c01dcf47`. */
  readonly release?: string | undefined
  /** Codes of its active conditions (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
  /** Its background jobs that keep failing. A replica also reports the scheduled jobs of its machine. */
  readonly failingJobs?: readonly string[] | undefined
  /** Present while the `/ready` of a master or replica fails. */
  readonly notReadyReason?: string | undefined
  /** Present while a master cannot connect to its node because of DNS. It omits the URL, which may hold a key. */
  readonly clientError?: string | undefined
  /** True if a master knows that its feed has never had a block to serve. */
  readonly isFeedNew?: boolean | undefined
  /** Present while its data directory has less than `--min-free-disk` free. It is full below half of that. */
  readonly lowDisk?:
    | { readonly path: string; readonly freeBytes: number; readonly isFull: boolean }
    | undefined
  /** Present while its feed or control store is damaged: the directory, the file and the remedy. */
  readonly damage?: string | undefined
  /** Present while a replica has stopped at a bad frame: its block and, if known, the master that published it. */
  readonly badFrame?: { readonly number: number; readonly producer?: string | undefined } | undefined
  readonly head?: number | undefined
  /** A master's view of the feed's head, and its latest blocks, oldest first. */
  readonly feedHead?: number | undefined
  readonly blocks?: readonly BlockReport[] | undefined
  readonly counters?: Counters | undefined
  /** The counters of a master's node, if the node runs on the same machine and is not a dev node. */
  readonly clientCounters?: Counters | undefined
  /**
   * Its load over the last minute. Release 0.3.0 reports neither this field nor `clientId` and `consumers`.
   */
  readonly load?: LoadReport | undefined
  /** The growth of its data directory at the rate of the last hour. Release 0.4.0 does not report it. */
  readonly diskBytesPerDay?: number | undefined
  /** Identifies a master's node, which other masters may share. */
  readonly clientId?: string | undefined
  /** The contracts, functions and API keys for which a gateway needed the node most. */
  readonly consumers?: readonly NodeConsumer[] | undefined
  /** When it made the report, by its own wall clock. */
  readonly wallMs?: number | undefined
  /** How long before the end of the collection the report arrived. */
  readonly ageMs?: number | undefined
  /** Its connections, and those that it fails to open. Brokers and etcd members count as `feed` and `control`. */
  readonly peers: readonly PeerReport[]
  /** The members that it knows through gossip. */
  readonly members: readonly (MemberAddress & { readonly hasLeft: boolean })[]
  readonly gateway?: GatewayReport | undefined
  /** Present if it runs a member of the built-in control store. Members are named by address. */
  readonly control?: { readonly leader: string | null; readonly members: readonly string[] } | undefined
}

/**
 * Returns the fields that one component of a process contributes to its report. The lists of all components
 * are concatenated.
 */
export type ReportPart = () => Partial<
  Pick<
    MemberReport,
    | 'conditions'
    | 'notReadyReason'
    | 'clientError'
    | 'isFeedNew'
    | 'damage'
    | 'badFrame'
    | 'head'
    | 'feedHead'
    | 'blocks'
    | 'clientCounters'
    | 'clientId'
    | 'consumers'
    | 'members'
    | 'gateway'
    | 'control'
  >
> & {
  readonly peers?: readonly PeerStatus[]
}

/** One connection of the reporting member. */
export interface PeerReport {
  readonly service: string
  readonly role: ReportingRole
  /** Undefined until the first handshake. */
  readonly name?: string | undefined
  /** Undefined for a peer that has dialled the reporter. */
  readonly address?: string | undefined
  readonly isConnected: boolean
  /** How long the connection has been in its present state, up or down. */
  readonly forMs: number
  readonly roundTripMs?: number | undefined
  readonly error?: string | undefined
}

/** The result of one collection of reports. */
export interface ClusterReports {
  readonly reports: readonly MemberReport[]
  /** The addresses that did not respond, so that no report arrived from them. */
  readonly unheard: readonly {
    readonly address: string
    /**
     * True if the connection was refused, so that no member serves there. Otherwise the member may be
     * working.
     */
    readonly isRefused?: boolean | undefined
    /**
     * The failed attempts. `from` is the address of the member that tried, or null if the collector tried and
     * is not a member.
     */
    readonly failures: readonly { readonly from: string | null; readonly error: string }[]
  }[]
}

/**
 * A string that is truncated, and whose control characters are replaced because a terminal would interpret
 * them.
 */
const text = v.pipe(
  v.string(),
  v.transform((all) => all.slice(0, TEXT_CHARACTERS_MAX).replaceAll(/\p{Cc}/gu, ' ')),
)
const role = v.picklist(REPORTING_ROLES)
const addressFields = { name: text, role, address: text }
const list = <T>(item: Schema<T>) => boundedArray(item, MEMBERS_MAX)

const amount = v.optional(v.number())

/**
 * A recent block as a master reports it, with times by the master's wall clock. If the block was never the
 * head of its node, the master knows only its frame, and the fields that come from the node are null.
 */
const blockReport = v.object({
  number: integer(),
  hash: text,
  parent: text,
  transactions: v.nullable(v.number()),
  timestampMs: v.nullable(v.number()),
  seenAt: v.number(),
  published: v.optional(v.object({ at: v.number(), bytes: v.number() })),
})
type BlockReport = v.InferOutput<typeof blockReport>

/**
 * A process's totals since it started. `latency` has a gateway's histogram for each method, and that of whole
 * requests under the key ''.
 */
const counters = v.object({
  cpuSeconds: v.number(),
  memoryBytes: v.number(),
  diskBytes: amount,
  rollbacks: amount,
  latency: v.optional(v.record(text, list(v.number()))),
})
export type Counters = v.InferOutput<typeof counters>

/**
 * Rates over the last minute, and the present queue and saturation. `hitRatio` is the share of a replica's
 * calls for which it lacked no state. `saturation` is the busy share of the member's busiest kind of thread.
 */
const loadReport = v.object({
  cores: v.number(),
  callsPerSecond: v.number(),
  queuedCalls: v.number(),
  hitRatio: amount,
  saturation: amount,
  /** A master's requests to its node, by cause. */
  clientRequestsPerSecond: v.record(text, v.number()),
})
export type LoadReport = v.InferOutput<typeof loadReport>

const memberReport: Schema<MemberReport> = v.object({
  ...addressFields,
  role: v.picklist([...REPORTING_ROLES, 'dashboard']),
  aliases: v.optional(list(text)),
  release: v.optional(text),
  conditions: list(v.pipe(text, v.transform(toConditionCode))),
  failingJobs: v.optional(list(text)),
  notReadyReason: v.optional(text),
  clientError: v.optional(text),
  isFeedNew: v.optional(v.boolean()),
  damage: v.optional(text),
  badFrame: v.optional(v.object({ number: integer(), producer: v.optional(text) })),
  lowDisk: v.optional(v.object({ path: text, freeBytes: v.number(), isFull: v.boolean() })),
  head: v.optional(integer()),
  feedHead: amount,
  blocks: v.optional(list(blockReport)),
  counters: v.optional(counters),
  clientCounters: v.optional(counters),
  load: v.optional(loadReport),
  diskBytesPerDay: amount,
  clientId: v.optional(text),
  consumers: v.optional(list(v.object({ kind: text, name: text, reason: text, calls: v.number() }))),
  wallMs: amount,
  ageMs: amount,
  peers: list(
    v.object({
      service: text,
      role,
      name: v.optional(text),
      address: v.optional(text),
      isConnected: v.boolean(),
      forMs: integer(),
      roundTripMs: v.optional(v.number()),
      error: v.optional(text),
    }),
  ),
  members: list(v.object({ ...addressFields, hasLeft: v.boolean() })),
  gateway: v.optional(v.custom<GatewayReport>(isGatewayReport, "must be a gateway's status")),
  control: v.optional(v.object({ leader: v.nullable(text), members: list(text) })),
})

const clusterReports: Schema<ClusterReports> = v.object({
  reports: list(memberReport),
  unheard: list(
    v.object({
      address: text,
      isRefused: v.optional(v.boolean()),
      failures: list(v.object({ from: v.nullable(text), error: text })),
    }),
  ),
})

/** Parses the JSON of one member's report. @throws Fault status/malformed */
export function parseMemberReport(json: string): MemberReport {
  return parseJson(memberReport, json)
}

/** Parses the JSON of a gateway's `/status/cluster`. @throws Fault status/malformed */
export function parseClusterReports(json: string): ClusterReports {
  return parseJson(clusterReports, json)
}

/**
 * Removes what callers do from the JSON of a cluster's reports, for a gateway's public port: `consumers`, and the
 * calls that have differed.
 */
export function withoutCallers(json: string): string {
  const collected = JSON.parse(json) as ClusterReports
  const reports = collected.reports.map((report) => ({
    ...report,
    consumers: undefined,
    gateway: report.gateway && withoutCalls(report.gateway),
  }))
  return JSON.stringify({ ...collected, reports })
}

function parseJson<T>(schema: Schema<T>, json: string): T {
  const malformed = (problem: string): Fault =>
    new Fault(
      'status/malformed',
      `the report${problem}: check the address, and that both ends run the same release`,
    )

  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw malformed(' is not JSON')
  }
  return parse(schema, value, malformed)
}
