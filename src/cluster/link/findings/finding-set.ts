/**
 * A replicated set of *findings*: differences between the replicas and the nodes that have recurred
 * (recurrence.ts), so that the replicas no longer serve the affected calls.
 *
 * The set is a state-based CRDT, a last-writer-wins map with tombstones. Whoever makes or ends a finding changes its
 * own copy, and all copies converge through those of the masters (sync.ts), which also store them. So a finding
 * outlasts the restart of any member, and reaches one that was down.
 */
import type { Clock } from '#base/io/clock.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { Listeners } from '#base/lib/listeners.ts'

/** The most findings of one kind. Beyond that, the oldest is dropped. */
export const FINDINGS_MAX = 1_024
/** The longest call, as JSON, that a finding keeps for its rechecks. */
const CALL_CHARACTERS_MAX = 4_096

export interface Finding<Evidence> {
  readonly key: string
  /** Each kind has its own limit, so that the findings which callers can provoke push out no others. */
  readonly kind: string
  /** The writer's wall clock in milliseconds, or a higher number if it has seen a later revision. */
  readonly revision: number
  /** What has differed, as JSON. */
  readonly evidence: Evidence
}

/** A finding, or the tombstone of one that has ended, which has no evidence. */
export type FindingRecord<Evidence = unknown> = Finding<Evidence | undefined>

/** One member's copy of the set. */
export class FindingSet<Evidence = unknown> {
  readonly #clock: Pick<Clock, 'wallMs'>
  readonly #changes = new Listeners()
  /** The records by key, oldest first. */
  #records = new Map<string, FindingRecord<Evidence>>()
  #current: readonly Finding<Evidence>[] = []
  #digest = 0

  constructor(clock: Pick<Clock, 'wallMs'>) {
    this.#clock = clock
  }

  /** Calls a listener after each change. */
  readonly watch = this.#changes.add

  /** A checksum that is equal for equal copies. */
  get digest(): number {
    return this.#digest
  }

  /** The findings and tombstones by key. */
  get records(): ReadonlyMap<string, FindingRecord<Evidence>> {
    return this.#records
  }

  /** Lists the findings that have not ended, oldest first. */
  list(): readonly Finding<Evidence>[] {
    return this.#current
  }

  /** Returns the evidence of a finding that has not ended. */
  get(key: string): Evidence | undefined {
    return this.#records.get(key)?.evidence
  }

  /** Adds a finding, or replaces the one with the same key. */
  add(finding: Omit<Finding<Evidence>, 'revision'>): void {
    this.merge([{ ...finding, revision: this.#nextRevision(0) }])
  }

  /** Ends the findings with these keys. */
  end(keys: readonly string[]): void {
    const revision = this.#nextRevision(1)
    const tombstones = keys.flatMap((key) => {
      const record = this.#records.get(key)
      return record?.evidence === undefined ? [] : { key, kind: record.kind, revision, evidence: undefined }
    })
    this.merge(tombstones)
  }

  /** Takes the records that are newer than this copy's. */
  merge(records: readonly FindingRecord<Evidence>[]): void {
    const newer = records.filter(({ key, revision }) => revision > (this.#records.get(key)?.revision ?? 0))
    if (newer.length === 0) return

    // Keep the newest findings and the newest tombstones of each kind. The order is total, so that all copies drop
    // the same records.
    const merged = new Map([...this.#records, ...newer.map((record) => [record.key, record] as const)])
    const groups = Map.groupBy(merged.values(), ({ kind, evidence }) => `${kind} ${evidence === undefined}`)
    const kept = [...groups.values()].flatMap((group) => group.sort(byAge).slice(-FINDINGS_MAX)).sort(byAge)

    this.#records = new Map(kept.map((record) => [record.key, record]))
    this.#current = kept.filter((record): record is Finding<Evidence> => record.evidence !== undefined)
    this.#digest = checksum(utf8(kept.map(({ key, revision }) => `${key} ${revision}`).join()))
    this.#changes.notify()
  }

  /** Returns an even revision for a finding, and an odd one for a tombstone, so that the two never tie. */
  #nextRevision(parity: 0 | 1): number {
    const newest = [...this.#records.values()].at(-1)?.revision ?? 0
    const least = Math.max(Math.floor(this.#clock.wallMs()), newest + 1)
    return least + ((least + parity) % 2)
  }
}

/** Returns a call as plain JSON if it is short enough to be part of a finding's evidence. */
export function ifShort<Call>(call: Call): Call | undefined {
  const text = JSON.stringify(call)
  return text.length <= CALL_CHARACTERS_MAX ? (JSON.parse(text) as Call) : undefined
}

function byAge(a: FindingRecord, b: FindingRecord): number {
  return a.revision - b.revision || (a.key < b.key ? -1 : 1)
}
