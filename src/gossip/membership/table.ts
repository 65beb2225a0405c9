/**
 * The facts of all members, as one member knows them. Only its owner changes a fact, so the newest version wins, and two
 * tables that exchange what their version vectors lack become equal. A new incarnation replaces all facts of the old one.
 */
import { utf8 } from '#lib/bytes.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { type Card, type Entry, type Facts, TOPICS, type Vector } from '#gossip/codec/facts.ts'

/** Total size of the data that members publish about themselves; more fails with `member/full`. */
export const FACTS_BYTES_MAX = 4 << 20

export interface Row {
  readonly owner: string
  readonly incarnation: number
  readonly card: Card
  readonly facts: Facts
  /** By this process's clock: the start of the owner, and the moment of its newest fact. */
  readonly bornMs: number
  readonly heardMs: number
  readonly votes: readonly DatedVote[]
  readonly bytes: number
}

type Vote = NonNullable<Facts['votes']>['value'][number]
/** `votedMs` is by this process's clock. */
type DatedVote = Vote & { readonly votedMs: number }

/** `urgent`: a card or votes changed. */
export type Merged = 'urgent' | 'new' | 'old' | 'full'

export class Table {
  readonly #rows = new Map<string, Row>()
  #bytes = 0

  get rows(): ReadonlyMap<string, Row> {
    return this.#rows
  }
  get bytes(): number {
    return this.#bytes
  }

  /** Facts without a card are not taken; the next exchange brings both. The own entry is taken beyond the limits. */
  merge({ owner, incarnation, upMs, facts: told }: Entry, nowMs: number, whose?: 'own'): Merged {
    const before = this.#rows.get(owner)
    if (before !== undefined && incarnation < before.incarnation) return 'old'
    const kept = before?.incarnation === incarnation ? before.facts : {}
    const fresh = newer(told, versionsOf(kept))
    const facts = { ...kept, ...fresh }
    if (fresh === undefined || facts.card === undefined) return 'old'
    const bytes = utf8(JSON.stringify(facts)).length
    const allBytes = this.#bytes + bytes - (before?.bytes ?? 0)
    const hasNoPlace = before === undefined && this.#rows.size >= gossipLimits.membersMax.value
    if (whose !== 'own' && (hasNoPlace || allBytes > FACTS_BYTES_MAX)) return 'full'
    const bornMs = nowMs - upMs
    const heardMs = nowMs - silenceOf({ upMs, facts })
    const earlier = before?.incarnation === incarnation ? before.votes : []
    const votes = (facts.votes?.value ?? []).map((vote) =>
      dated(vote, Math.min(bornMs + vote.atMs, heardMs), earlier),
    )
    const card = facts.card.value
    this.#rows.set(owner, { owner, incarnation, card, facts, bornMs, heardMs, votes, bytes })
    this.#bytes = allBytes
    return fresh.card === undefined && fresh.votes === undefined ? 'new' : 'urgent'
  }

  forget(owner: string): void {
    this.#bytes -= this.#rows.get(owner)?.bytes ?? 0
    this.#rows.delete(owner)
  }

  vector(): Vector {
    return [...this.#rows.keys()].map((owner) => [owner, this.#versions(owner)])
  }

  /** The facts that a table with this vector lacks, of all members or of those that the vector names. */
  lackedBy(vector: Vector, of: 'all' | 'named', nowMs: number): Entry[] {
    const theirs = new Map(vector)
    return [...(of === 'all' ? this.#rows : theirs).keys()].flatMap((owner) => {
      const row = this.#rows.get(owner)
      const [incarnation = 0, ...versions] = theirs.get(owner) ?? []
      if (row === undefined || row.incarnation < incarnation) return []
      const facts = newer(row.facts, row.incarnation === incarnation ? versions : [])
      const upMs = Math.min(Math.round(nowMs - row.bornMs), Number.MAX_SAFE_INTEGER)
      return facts === undefined ? [] : { owner, incarnation: row.incarnation, upMs, facts }
    })
  }

  /** This table's versions of the members about which the vector's table knows more. */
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

/** Milliseconds since the newest of these facts was told. */
export function silenceOf({ upMs, facts }: Pick<Entry, 'upMs' | 'facts'>): number {
  return Math.max(0, upMs - Math.max(...versionsOf(facts)))
}

/**
 * An entry that was long on its way makes all its facts look younger. A vote keeps the earliest time that was
 * reckoned for it, or such an entry would move it past the sign of life that has voided it.
 */
function dated(vote: Vote, reckonedMs: number, earlier: readonly DatedVote[]): DatedVote {
  const same = earlier.find(({ against, atMs }) => against === vote.against && atMs === vote.atMs)
  return { ...vote, votedMs: Math.min(reckonedMs, same?.votedMs ?? reckonedMs) }
}

function versionsOf(facts: Facts): number[] {
  return TOPICS.map((topic) => facts[topic]?.version ?? 0)
}

function newer(facts: Facts, versions: readonly number[]): Facts | undefined {
  const topics = TOPICS.filter((topic, i) => (facts[topic]?.version ?? 0) > (versions[i] ?? 0))
  return topics.length === 0 ? undefined : Object.fromEntries(topics.map((topic) => [topic, facts[topic]]))
}
