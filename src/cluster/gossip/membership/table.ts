/**
 * The membership table: one member's copy of the *facts* that all members gossip about themselves. A member
 * has one fact for each *topic*: its record (name, role and services), its health report, its failure votes
 * against members that it cannot reach, and its most frequent requests. An *entry* is a message with some
 * facts of one member, their *owner*, and with the owner's uptime (`upMs`).
 *
 * A fact's *version* is the owner's uptime in milliseconds when it published the fact. Only its owner changes
 * a fact, so the highest version wins. Two tables converge when each sends the facts that the other's version
 * vector lacks. A member's *incarnation* rises when it restarts, and a new incarnation replaces all facts of
 * the previous one.
 */
import { utf8 } from '#base/lib/bytes.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import {
  type MemberRecord,
  type Entry,
  type Facts,
  TOPICS,
  type Vector,
} from '#cluster/gossip/codec/facts.ts'

/** Total size of the data that members publish about themselves; more fails with `member/full`. */
export const FACTS_BYTES_MAX = 4 << 20

/** Everything that the table knows about one member, whose address is `owner`. */
export interface Row {
  readonly owner: string
  readonly incarnation: number
  readonly record: MemberRecord
  readonly facts: Facts
  /** When the owner started and when it published its latest fact, both by the local clock. */
  readonly startedMs: number
  readonly lastSeenMs: number
  /** The failure votes that the owner has cast against other members. */
  readonly votes: readonly DatedVote[]
  /** The size of `facts` as JSON. */
  readonly bytes: number
}

type Vote = NonNullable<Facts['votes']>['value'][number]
/** A failure vote with the time at which it was cast, by the local clock. */
type DatedVote = Vote & { readonly votedMs: number }

/**
 * The outcome of a merge:
 * - `urgent`: a member record or failure votes have changed.
 * - `new`: only other facts have changed.
 * - `old`: the entry had nothing new to store.
 * - `full`: the entry was rejected, because the table is at a size limit.
 */
export type MergeResult = 'urgent' | 'new' | 'old' | 'full'

export class Table {
  readonly #rows = new Map<string, Row>()
  #bytes = 0

  get rows(): ReadonlyMap<string, Row> {
    return this.#rows
  }

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Merges the newer facts of an entry. Facts of a member whose record is unknown are ignored, until a later
   * entry delivers them together with the record. This member's own entry is exempt from the size limits.
   */
  merge({ owner, incarnation, upMs, facts: received }: Entry, nowMs: number, whose?: 'own'): MergeResult {
    const before = this.#rows.get(owner)
    if (before !== undefined && incarnation < before.incarnation) return 'old'

    // Combine the newer facts with the stored ones, which are discarded if they are from an earlier incarnation.
    const current = before?.incarnation === incarnation ? before : undefined
    const kept = current?.facts ?? {}
    const fresh = newer(received, versionsOf(kept))
    const facts = { ...kept, ...fresh }
    if (fresh === undefined || facts.record === undefined) return 'old'

    const bytes = utf8(JSON.stringify(facts)).length
    const allBytes = this.#bytes + bytes - (before?.bytes ?? 0)
    const isFull = before === undefined && this.#rows.size >= gossipLimits.membersMax.value
    if (whose !== 'own' && (isFull || allBytes > FACTS_BYTES_MAX)) return 'full'

    // Convert the owner's uptimes to the local clock. A vote's `atMs` is such an uptime, and no vote can be
    // newer than the owner's latest fact.
    const startedMs = nowMs - upMs
    const lastSeenMs = nowMs - silentMsOf({ upMs, facts })
    const earlier = current?.votes ?? []
    const votes = (facts.votes?.value ?? []).map((vote) =>
      dated(vote, Math.min(startedMs + vote.atMs, lastSeenMs), earlier),
    )

    const record = facts.record.value
    this.#rows.set(owner, { owner, incarnation, record, facts, startedMs, lastSeenMs, votes, bytes })
    this.#bytes = allBytes
    return fresh.record === undefined && fresh.votes === undefined ? 'new' : 'urgent'
  }

  forget(owner: string): void {
    this.#bytes -= this.#rows.get(owner)?.bytes ?? 0
    this.#rows.delete(owner)
  }

  /** Returns the table's version vector. */
  vector(): Vector {
    return [...this.#rows.keys()].map((owner) => [owner, this.#versions(owner)])
  }

  /**
   * Returns the facts that a table with this version vector lacks, for all members or only for those in the
   * vector.
   */
  missingFrom(vector: Vector, of: 'all' | 'named', nowMs: number): Entry[] {
    const theirs = new Map(vector)
    const owners = of === 'all' ? this.#rows.keys() : theirs.keys()

    const entries: Entry[] = []
    for (const owner of owners) {
      const row = this.#rows.get(owner)
      const [incarnation = 0, ...versions] = theirs.get(owner) ?? []
      if (row === undefined || row.incarnation < incarnation) continue

      const facts = newer(row.facts, row.incarnation === incarnation ? versions : [])
      if (facts === undefined) continue

      const upMs = Math.min(Math.round(nowMs - row.startedMs), Number.MAX_SAFE_INTEGER)
      entries.push({ owner, incarnation: row.incarnation, upMs, facts })
    }
    return entries
  }

  /** Returns this table's versions of the members for which `vector` has newer facts. */
  wantedFrom(vector: Vector): Vector {
    const wanted: Vector[number][] = []
    for (const [owner, theirs] of vector) {
      const ours = this.#versions(owner)
      const isOlderIncarnation = (theirs[0] ?? 0) < (ours[0] ?? 0)
      const isAhead = !isOlderIncarnation && theirs.some((version, i) => version > (ours[i] ?? 0))
      if (isAhead) wanted.push([owner, ours])
    }
    return wanted
  }

  /** Returns a member's incarnation followed by the version of each topic, or an empty list if it is unknown. */
  #versions(owner: string): number[] {
    const row = this.#rows.get(owner)
    return row === undefined ? [] : [row.incarnation, ...versionsOf(row.facts)]
  }
}

/** Returns the milliseconds since the owner published the latest of these facts. */
export function silentMsOf({ upMs, facts }: Pick<Entry, 'upMs' | 'facts'>): number {
  return Math.max(0, upMs - Math.max(...versionsOf(facts)))
}

/**
 * Dates a vote by the local clock. A delayed entry makes all its facts look more recent, so a vote keeps the
 * earliest time estimated for it. A vote is void once its target has published a newer fact, and a later
 * estimate could make it count again.
 */
function dated(vote: Vote, estimatedMs: number, earlier: readonly DatedVote[]): DatedVote {
  const same = earlier.find(({ against, atMs }) => against === vote.against && atMs === vote.atMs)
  return { ...vote, votedMs: Math.min(estimatedMs, same?.votedMs ?? estimatedMs) }
}

function versionsOf(facts: Facts): number[] {
  return TOPICS.map((topic) => facts[topic]?.version ?? 0)
}

/** Returns the facts that are newer than `versions`, which has one version per topic, or undefined if none is. */
function newer(facts: Facts, versions: readonly number[]): Facts | undefined {
  const topics = TOPICS.filter((topic, i) => (facts[topic]?.version ?? 0) > (versions[i] ?? 0))
  return topics.length === 0 ? undefined : Object.fromEntries(topics.map((topic) => [topic, facts[topic]]))
}
