/**
 * One member's view of the cluster: the membership table including its own row, the gossip settings, and the
 * cluster name.
 *
 * A row holds the versioned *facts* that a member publishes about itself, such as its *record* (name, role
 * and services), and an *entry* is a message with some of them. A member's *incarnation* is a number that
 * rises with each restart, so that its new facts replace the old ones.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import {
  type MemberRecord,
  type Entry,
  type Facts,
  type Setting,
  type Topic,
  TOPICS,
} from '#cluster/gossip/codec/facts.ts'
import { assessHealth, type KnownMember } from './health.ts'
import { Settings } from './settings.ts'
import { type Row, silentMsOf, Table } from './table.ts'

/**
 * How long the members' assessed health is cached. A change to a record, a failure vote or a setting clears
 * the cache, whereas the effects of passing time and of routine health reports can wait this long.
 */
const HEALTH_CACHE_MS = 1_000
/** How many addresses of forgotten members are kept and dialled occasionally. */
const LOST_MAX = 16
/**
 * How far in the future the timestamp of a setting's change may be. A later change is ignored, because the
 * highest timestamp wins, so no new change could override it.
 */
const STAMP_AHEAD_MAX_MS = 365 * 86_400_000
const REJECTION_LOG_INTERVAL_MS = 60_000

export class MembershipView {
  /** This member's advertised address. */
  readonly self: string
  readonly table = new Table()
  readonly settings = new Settings()

  readonly #clock: Clock
  readonly #log: Logger
  readonly #startedMs: number

  #cluster: string | undefined
  #incarnation: number
  /** The version of the last fact that this member published. */
  #version = 0

  /**
   * Eviction candidates: the members that were not alive at the last assessment, least recently seen last.
   * The list is cached so that a full table is not reassessed for each new member.
   */
  #evictable: Row[] = []
  /** The addresses of forgotten members that may still be running, most recent first. */
  #lost: readonly string[] = []
  /** The cached result of `members`. */
  #assessed: { readonly atMs: number; readonly members: readonly KnownMember[] } | undefined
  /** When a rejected entry was last logged. */
  #rejectedMs = Number.NEGATIVE_INFINITY

  constructor(
    self: string,
    record: MemberRecord,
    { clock, log }: { readonly clock: Clock; readonly log: Logger },
  ) {
    this.self = self
    this.#clock = clock
    this.#log = log

    this.#cluster = record.cluster
    this.#startedMs = clock.nowMs()
    this.#incarnation = Math.floor(clock.wallMs())
    this.setFact('record', record)
  }

  /** The configured cluster name, or else the first one found in another member's record. */
  get cluster(): string | undefined {
    return this.#cluster
  }

  /**
   * Sets the cluster's name if it has none yet. Returns false if the cluster already has a different name.
   */
  claimCluster(name: string): boolean {
    this.#cluster ??= name
    return this.#cluster === name
  }

  get own(): Row {
    return this.table.rows.get(this.self) as Row
  }

  upMs(): number {
    return Math.floor(this.#clock.nowMs() - this.#startedMs)
  }

  /** Returns all members with their health. The same array is returned until something may have changed. */
  members(): readonly KnownMember[] {
    const atMs = this.#clock.nowMs()
    if (this.#assessed !== undefined && atMs - this.#assessed.atMs < HEALTH_CACHE_MS)
      return this.#assessed.members

    const members = assessHealth(this.table.rows, Number(this.settings.get('votes')), atMs)
    this.#assessed = { atMs, members }

    const alive = new Set(members.filter(({ health }) => health === 'alive').map(({ owner }) => owner))
    this.#evictable = [...this.table.rows.values()]
      .filter(({ owner }) => !alive.has(owner) && owner !== this.self)
      .sort((a, b) => b.lastSeenMs - a.lastSeenMs)
    return members
  }

  /** Returns the other members that have the given health. */
  others(health: KnownMember['health']): KnownMember[] {
    return this.members().filter((member) => member.health === health && member.owner !== this.self)
  }

  /** Updates one of this member's facts, and returns the entry to broadcast. */
  setFact<T extends Topic>(topic: T, value: NonNullable<Facts[T]>['value']): Entry {
    this.#version = Math.max(this.#version + 1, this.upMs())
    return this.#storeOwn({ [topic]: { version: this.#version, value } })
  }

  /**
   * Merges entries and settings from a peer. Returns true if the changes should reach the neighbours soon.
   */
  merge({
    entries = [],
    settings = [],
  }: {
    readonly entries?: readonly Entry[]
    readonly settings?: readonly Setting[]
  }): boolean {
    let isUrgent = false
    for (const setting of settings) {
      const isStampPlausible = setting.stamp < this.#clock.wallMs() + STAMP_AHEAD_MAX_MS
      if (!isStampPlausible || !this.settings.merge(setting)) continue

      this.#log.info('gossip setting changed', { name: setting.name, value: setting.value })
      isUrgent = true
    }

    for (const entry of entries) {
      if (this.#mergeEntry(entry)) isUrgent = true
    }

    if (isUrgent) this.#assessed = undefined
    return isUrgent
  }

  /**
   * Forgets members that have been silent for too long. Call it only while updates arrive, or an isolated
   * member would forget live members.
   */
  forgetSilent(): void {
    const beforeMs = this.#clock.nowMs() - this.#forgetMs()
    for (const { owner, lastSeenMs, record } of this.table.rows.values()) {
      if (lastSeenMs >= beforeMs || owner === this.self) continue

      // Keep the address for later dials, unless the member has left or has restarted at another address.
      const hasMoved = !this.members().some((member) => member.owner === owner)
      this.table.forget(owner)
      if (!record.hasLeft && !hasMoved) this.noteLost(owner)
    }
  }

  /**
   * Returns the addresses of forgotten members that may still be running, for example behind a long
   * partition.
   */
  lost(): string[] {
    return this.#lost.filter((address) => !this.table.rows.has(address))
  }

  /** Adds an address to those that `lost` returns, and drops the oldest one if there are too many. */
  noteLost(address: string): void {
    this.#lost = [...new Set([address, ...this.lost()])].slice(0, LOST_MAX)
  }

  /** Merges one entry from a peer. Returns true if the change should reach the neighbours soon. */
  #mergeEntry(entry: Entry): boolean {
    if (entry.owner === this.self) return this.#refute(entry)

    // Ignore an unknown member that has been silent for long enough to be forgotten, so that a peer which has not
    // forgotten it yet does not reintroduce it.
    if (!this.table.rows.has(entry.owner) && silentMsOf(entry) > this.#forgetMs()) return false

    const cluster = entry.facts.record?.value.cluster
    if (cluster !== undefined && !this.claimCluster(cluster))
      return this.#reject(entry, {
        code: 'handshake/cluster',
        reason: `it belongs to cluster ${cluster}, but this member belongs to ${this.#cluster}`,
      })

    let merged = this.table.merge(entry, this.#clock.nowMs())
    if (merged === 'full' && this.#evictFor(entry)) merged = this.table.merge(entry, this.#clock.nowMs())
    if (merged !== 'full') return merged === 'urgent'

    return this.#reject(entry, {
      code: 'member/full',
      reason: `the membership table is full (${this.table.rows.size} members, ${this.table.bytes} bytes): split the cluster`,
    })
  }

  /**
   * Evicts the least recently seen member that is not alive, if the new entry's owner was seen more recently.
   * Returns false if there is no such candidate.
   */
  #evictFor(entry: Entry): boolean {
    const oldest = this.#evictable.at(-1)
    if (oldest === undefined || oldest.lastSeenMs >= this.#clock.nowMs() - silentMsOf(entry)) return false

    // Keep the candidate's row if it has published new facts since the list was cached.
    this.#evictable.pop()
    if (this.table.rows.get(oldest.owner)?.facts === oldest.facts) this.table.forget(oldest.owner)
    return true
  }

  /**
   * Handles an entry about this member that is newer than its own row. An earlier run whose clock was ahead
   * leaves such entries behind, because incarnations start at the wall-clock time. The member then raises its
   * incarnation above the entry's, so that its real facts win, and returns true.
   */
  #refute({ incarnation, facts }: Entry): boolean {
    const isAhead = TOPICS.some(
      (topic) => (facts[topic]?.version ?? 0) > (this.own.facts[topic]?.version ?? 0),
    )
    if (incarnation < this.#incarnation || (incarnation === this.#incarnation && !isAhead)) return false

    this.#incarnation = Math.min(incarnation + 1, Number.MAX_SAFE_INTEGER)
    this.#storeOwn(this.own.facts)
    return true
  }

  /** Stores facts in this member's own row, and returns them as an entry. */
  #storeOwn(facts: Facts): Entry {
    const entry = { owner: this.self, incarnation: this.#incarnation, upMs: this.upMs(), facts }
    this.table.merge(entry, this.#clock.nowMs(), 'own')
    this.#assessed = undefined
    return entry
  }

  /** Logs a rejected entry, at most once a minute. Returns false, which is the result of such a merge. */
  #reject({ owner }: Entry, { code, reason }: { code: FaultCode; reason: string }): false {
    if (this.#clock.nowMs() - this.#rejectedMs < REJECTION_LOG_INTERVAL_MS) return false
    this.#rejectedMs = this.#clock.nowMs()
    this.#log.error('rejected gossip entry from member', { code, member: owner, reason })
    return false
  }

  #forgetMs(): number {
    return 1_000 * Number(this.settings.get('forget-seconds'))
  }
}
