/**
 * One member's view of the cluster: the membership table including its own row, the gossip settings, and the
 * cluster name.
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

/** How long assessed health is cached. Time and health reports also change it, but not urgently. */
const HEALTH_CACHE_MS = 1_000
/** How many addresses of forgotten members are kept and dialled occasionally. */
const LOST_MAX = 16
/** Settings stamped further ahead than this are ignored, because no later change could override them. */
const STAMP_AHEAD_MAX_MS = 365 * 86_400_000
const REJECTION_LOG_INTERVAL_MS = 60_000

export class MembershipView {
  readonly self: string
  readonly table = new Table()
  readonly settings = new Settings()
  readonly #clock: Clock
  readonly #log: Logger
  readonly #startedMs: number
  #cluster: string | undefined
  #incarnation: number
  #version = 0
  /**
   * Eviction candidates: the members that were not alive at the last assessment, least recently seen last.
   * The list is cached so that a full table is not reassessed for each new member.
   */
  #evictable: Row[] = []
  #lost: readonly string[] = []
  #assessed: { readonly atMs: number; readonly members: readonly KnownMember[] } | undefined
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
  /** Names the cluster, unless it has a name already. Returns false if that is another one. */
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
    const alive = new Set(members.flatMap(({ health, owner }) => (health === 'alive' ? owner : [])))
    this.#evictable = [...this.table.rows.values()]
      .filter(({ owner }) => !alive.has(owner) && owner !== this.self)
      .sort((a, b) => b.lastSeenMs - a.lastSeenMs)
    return members
  }

  others(health: KnownMember['health']): KnownMember[] {
    return this.members().filter((one) => one.health === health && one.owner !== this.self)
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
    const changed = settings.filter(
      (setting) => setting.stamp < this.#clock.wallMs() + STAMP_AHEAD_MAX_MS && this.settings.merge(setting),
    )
    for (const { name, value } of changed) this.#log.info('gossip setting changed', { name, value })
    const isUrgent = entries.filter((entry) => this.#mergeEntry(entry)).length + changed.length > 0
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

  noteLost(address: string): void {
    this.#lost = [...new Set([address, ...this.lost()])].slice(0, LOST_MAX)
  }

  #mergeEntry(entry: Entry): boolean {
    if (entry.owner === this.self) return this.#refute(entry)
    // A peer that has not forgotten this member yet must not reintroduce it.
    if (!this.table.rows.has(entry.owner) && silentMsOf(entry) > this.#forgetMs()) return false
    const cluster = entry.facts.record?.value.cluster
    if (cluster !== undefined && cluster !== (this.#cluster ??= cluster))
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

  /** Evicts a member that is not alive, if the new entry's owner was seen more recently. */
  #evictFor(entry: Entry): boolean {
    const oldest = this.#evictable.at(-1)
    if (oldest === undefined || oldest.lastSeenMs >= this.#clock.nowMs() - silentMsOf(entry)) return false
    this.#evictable.pop()
    if (this.table.rows.get(oldest.owner)?.facts === oldest.facts) this.table.forget(oldest.owner)
    return true
  }

  /**
   * Refutes facts about this member that it has not published, by raising its incarnation. An earlier
   * incarnation whose clock was ahead leaves such facts behind.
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

  #storeOwn(facts: Facts): Entry {
    const entry = { owner: this.self, incarnation: this.#incarnation, upMs: this.upMs(), facts }
    this.table.merge(entry, this.#clock.nowMs(), 'own')
    this.#assessed = undefined
    return entry
  }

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
