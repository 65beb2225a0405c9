/**
 * The membership table: one member's copy of the facts of all members.
 *
 * Only its owner changes a fact, so the highest version wins. Two tables converge when each sends the facts
 * that the other's version vector lacks. A new incarnation replaces all facts of the previous one.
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

export interface Row {
  readonly owner: string
  readonly incarnation: number
  readonly record: MemberRecord
  readonly facts: Facts
  /** When the owner started and when it published its latest fact, both by the local clock. */
  readonly startedMs: number
  readonly lastSeenMs: number
  readonly votes: readonly DatedVote[]
  readonly bytes: number
}

type Vote = NonNullable<Facts['votes']>['value'][number]
/** `votedMs` is by the local clock. */
type DatedVote = Vote & { readonly votedMs: number }

/** The outcome of a merge. `urgent` means that a member record or failure votes have changed. */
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
   * Merges the newer facts of an entry. Facts of a member without a record are ignored until the next
   * exchange delivers both. This member's own entry is exempt from the size limits.
   */
  merge({ owner, incarnation, upMs, facts: received }: Entry, nowMs: number, whose?: 'own'): MergeResult {
    const before = this.#rows.get(owner)
    if (before !== undefined && incarnation < before.incarnation) return 'old'
    const kept = before?.incarnation === incarnation ? before.facts : {}
    const fresh = newer(received, versionsOf(kept))
    const facts = { ...kept, ...fresh }
    if (fresh === undefined || facts.record === undefined) return 'old'
    const bytes = utf8(JSON.stringify(facts)).length
    const allBytes = this.#bytes + bytes - (before?.bytes ?? 0)
    const isFull = before === undefined && this.#rows.size >= gossipLimits.membersMax.value
    if (whose !== 'own' && (isFull || allBytes > FACTS_BYTES_MAX)) return 'full'
    const startedMs = nowMs - upMs
    const lastSeenMs = nowMs - silentMsOf({ upMs, facts })
    const earlier = before?.incarnation === incarnation ? before.votes : []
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

  vector(): Vector {
    return [...this.#rows.keys()].map((owner) => [owner, this.#versions(owner)])
  }

  /**
   * Returns the facts that a table with this version vector lacks, for all members or only for those in the
   * vector.
   */
  missingFrom(vector: Vector, of: 'all' | 'named', nowMs: number): Entry[] {
    const theirs = new Map(vector)
    return [...(of === 'all' ? this.#rows : theirs).keys()].flatMap((owner) => {
      const row = this.#rows.get(owner)
      const [incarnation = 0, ...versions] = theirs.get(owner) ?? []
      if (row === undefined || row.incarnation < incarnation) return []
      const facts = newer(row.facts, row.incarnation === incarnation ? versions : [])
      const upMs = Math.min(Math.round(nowMs - row.startedMs), Number.MAX_SAFE_INTEGER)
      return facts === undefined ? [] : { owner, incarnation: row.incarnation, upMs, facts }
    })
  }

  /** Returns this table's versions of the members for which `vector` has newer facts. */
  wantedFrom(vector: Vector): Vector {
    return vector.flatMap(([owner, theirs]) => {
      const ours = this.#versions(owner)
      const isAhead =
        (theirs[0] ?? 0) >= (ours[0] ?? 0) && theirs.some((version, i) => version > (ours[i] ?? 0))
      return isAhead ? [[owner, ours] as const] : []
    })
  }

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
 * earliest time estimated for it. Otherwise such an entry could move the vote past the fact that voided it.
 */
function dated(vote: Vote, estimatedMs: number, earlier: readonly DatedVote[]): DatedVote {
  const same = earlier.find(({ against, atMs }) => against === vote.against && atMs === vote.atMs)
  return { ...vote, votedMs: Math.min(estimatedMs, same?.votedMs ?? estimatedMs) }
}

function versionsOf(facts: Facts): number[] {
  return TOPICS.map((topic) => facts[topic]?.version ?? 0)
}

function newer(facts: Facts, versions: readonly number[]): Facts | undefined {
  const topics = TOPICS.filter((topic, i) => (facts[topic]?.version ?? 0) > (versions[i] ?? 0))
  return topics.length === 0 ? undefined : Object.fromEntries(topics.map((topic) => [topic, facts[topic]]))
}
