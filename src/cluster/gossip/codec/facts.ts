/**
 * Schemas of the *facts* that members gossip about themselves, and of the cluster-wide settings. A fact is a
 * versioned value, such as a member record or a health report. Every field is bounded and unknown fields are
 * dropped, so a parsed value has a bounded size and a newer release may add fields.
 */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import { boundedArray, integer, matching, parse, type Schema } from '#base/lib/schema.ts'

/** Maximum number of members in a membership table. */
export const MEMBERS_MAX = 2_048
/** Maximum number of failure votes that one member publishes. Each names a member that it could not reach. */
export const VOTES_MAX = 32
/** Maximum number of snapshots that one member offers. */
export const OFFERS_MAX = 4
/** Maximum number of names in a gateway's list of its most requested methods or contracts. */
export const TOP_MAX = 16
/** Number of registers in a HyperLogLog sketch. */
export const SKETCH_REGISTERS = 256

/** Validates a gossiped value and returns a copy without unknown fields. @throws Fault member/malformed */
export function parseGossip<T>(schema: Schema<T>, value: unknown): T {
  return parse(schema, value, malformed)
}

/** Creates the fault for an invalid message. `problem` continues the sentence, as in ` must be JSON`. */
export function malformed(problem: string): Fault {
  return new Fault('member/malformed', `malformed gossip: message${problem}`)
}

/** Accepts a bounded string. The default pattern excludes control characters, which a terminal would interpret. */
export function text(lengthMax: number, pattern = /^\P{Cc}*$/u): Schema<string> {
  const message = `must be plain text of at most ${lengthMax} characters`
  return v.pipe(v.string(message), v.maxLength(lengthMax, message), v.regex(pattern, message))
}

/** Accepts an array of two values. */
export function pair<A, B>(first: Schema<A>, second: Schema<B>): Schema<readonly [A, B]> {
  return v.tuple([first, second])
}

/** Accepts a member's address. The limit fits the longest host name with a port. */
export const addressSchema = text(260, /^\P{Cc}+$/u)
export const hashSchema = matching('a 32-byte hash', /^0x[\da-f]{64}$/)
export const chainIdSchema = v.union([integer(), matching('a decimal integer', /^\d{16,20}$/)])

const snapshotOffer = v.object({ generation: integer(), block: integer() })

/** A member's identity and the services that it offers. */
export const memberRecordSchema = v.object({
  name: text(255),
  /** `replica`, `master`, `gateway`, `feed host`, `dashboard` … */
  role: text(32),
  cluster: v.optional(text(255)),
  /** The address at which it serves its role. */
  link: v.optional(addressSchema),
  /** The feed that a master publishes to. The address never contains credentials. */
  feed: v.optional(v.object({ address: text(1_024), chainId: chainIdSchema })),
  /** Set by a master that follows a dev node, which can change state without a block. */
  isDevNode: v.optional(v.boolean()),
  /** The keccak-256 hash of the genesis file that the member serves. */
  genesis: v.optional(hashSchema),
  /** Set by a replica that has the full state from before the feed (`full`), or is syncing it from a node. */
  state: v.optional(v.picklist(['full', 'syncing'])),
  /**
   * Set by a `syncing` replica that can read reth's database: how much of it the replica has copied, in
   * thousandths.
   */
  rethPermille: v.optional(integer()),
  /**
   * Set by a `syncing` replica that completes a copy from other replicas, and so hands on nothing before its
   * check: its progress in thousandths.
   */
  stagedPermille: v.optional(integer()),
  /**
   * Set by a replica that has the full state, from any source, and so serves keys to replicas that lack it.
   */
  isComplete: v.optional(v.literal(true)),
  /** For each generation, the newest complete snapshot that the member serves at its `link` address. */
  snapshots: v.optional(boundedArray(snapshotOffer, OFFERS_MAX)),
  /** Set by a replica that has not caught up yet, and by a master that has not read its feed yet. */
  isStarting: v.optional(v.literal(true)),
  /** Set by a replica that gateways must not use (`--serve none`). */
  isUnlisted: v.optional(v.literal(true)),
  /** Set by a replica with `--state on-demand`. */
  isOnDemand: v.optional(v.literal(true)),
  hasLeft: v.optional(v.literal(true)),
})

/** A member's periodic health report. `load` is in requests per second. */
export const healthReportSchema = v.object({
  head: v.optional(integer()),
  generation: v.optional(integer()),
  load: v.optional(integer()),
})

/** The members that the reporter could not reach. `atMs` is the reporter's uptime. */
const votes = boundedArray(
  v.object({ against: addressSchema, incarnation: integer(), atMs: integer() }),
  VOTES_MAX,
)

/** The most frequent names with their counts. `rest` is an upper bound for the count of any unlisted name. */
const ranking = v.object({ top: boundedArray(pair(text(64), integer()), TOP_MAX), rest: integer() })
/**
 * A gateway's most requested methods and contracts. `sketch` is a HyperLogLog sketch, from which the number
 * of distinct contracts is estimated.
 */
const trend = v.object({ methods: ranking, contracts: ranking, sketch: text(SKETCH_REGISTERS, /^[\da-z]*$/) })

/**
 * Wraps a schema as an optional fact. The version is the owner's uptime in milliseconds when it published the
 * fact.
 */
const fact = <T>(value: Schema<T>) => v.optional(v.object({ version: integer(), value }))

/** The kinds of facts that a member publishes, in the order in which a version vector lists them. */
export const TOPICS = ['record', 'report', 'votes', 'trend'] as const

/**
 * Some or all facts of one member, the `owner`. `incarnation` rises with each of its restarts. `upMs` is the
 * sender's estimate of the owner's current uptime, from which the receiver dates the facts, so clocks need
 * not agree.
 */
export const entrySchema = v.object({
  owner: addressSchema,
  incarnation: integer(),
  upMs: integer(),
  facts: v.object({
    record: fact(memberRecordSchema),
    report: fact(healthReportSchema),
    votes: fact(votes),
    trend: fact(trend),
  }),
})

/**
 * A version vector, which tells a peer what the sender has. For each member: its incarnation, then the
 * version of each of its `TOPICS`.
 */
export const vectorSchema = boundedArray(
  pair(addressSchema, boundedArray(integer(), 1 + TOPICS.length)),
  MEMBERS_MAX,
)

export const settingFields = { name: text(32), value: text(1_024) }
/** A change of a cluster-wide setting. The change with the highest `stamp`, a wall-clock time, wins. */
export const settingSchema = v.object({ ...settingFields, stamp: integer() })

export type MemberRecord = Readonly<v.InferOutput<typeof memberRecordSchema>>
export type SnapshotOffer = Readonly<v.InferOutput<typeof snapshotOffer>>
export type HealthReport = Readonly<v.InferOutput<typeof healthReportSchema>>
export type Ranking = Readonly<v.InferOutput<typeof ranking>>
export type Trend = Readonly<v.InferOutput<typeof trend>>
export type Entry = Readonly<v.InferOutput<typeof entrySchema>>
export type Facts = Readonly<Entry['facts']>
export type Topic = (typeof TOPICS)[number]
export type Vector = v.InferOutput<typeof vectorSchema>
export type Setting = Readonly<v.InferOutput<typeof settingSchema>>
