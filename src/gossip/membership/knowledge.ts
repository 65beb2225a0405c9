/** All that one member knows: the table with its own row, the settings, and its cluster. */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { type Card, type Entry, type Facts, type Setting, type Topic, TOPICS } from '#gossip/codec/facts.ts'
import { judge, type Known } from './health.ts'
import { Settings } from './settings.ts'
import { type Row, silenceOf, Table } from './table.ts'

/** Verdicts change with time and with pulses too, but that is not urgent. */
const JUDGED_FOR_MS = 1_000
/** Addresses of forgotten members that are still called now and then. */
const LOST_MAX = 16
/** No later change could replace a setting from the far future. */
const STAMP_AHEAD_MAX_MS = 365 * 86_400_000
const REFUSAL_LOGGED_EVERY_MS = 60_000

export class Knowledge {
  readonly self: string
  readonly table = new Table()
  readonly settings = new Settings()
  readonly #clock: Clock
  readonly #log: Logger
  readonly #bornMs: number
  #cluster: string | undefined
  #incarnation: number
  #version = 0
  /**
   * Members that were not alive at the last verdict, the longest silent last. A full table is not judged
   * again for each newcomer.
   */
  #gone: Row[] = []
  #lost: readonly string[] = []
  #judged: { readonly atMs: number; readonly members: readonly Known[] } | undefined
  #refusedMs = Number.NEGATIVE_INFINITY

  constructor(self: string, card: Card, { clock, log }: { readonly clock: Clock; readonly log: Logger }) {
    this.self = self
    this.#clock = clock
    this.#log = log
    this.#cluster = card.cluster
    this.#bornMs = clock.nowMs()
    this.#incarnation = Math.floor(clock.wallMs())
    this.tell('card', card)
  }

  /** Its own, or else that of the first card that names one. */
  get cluster(): string | undefined {
    return this.#cluster
  }
  get own(): Row {
    return this.table.rows.get(this.self) as Row
  }
  upMs(): number {
    return Math.floor(this.#clock.nowMs() - this.#bornMs)
  }

  /** The same list until something may have changed. */
  members(): readonly Known[] {
    const atMs = this.#clock.nowMs()
    if (this.#judged !== undefined && atMs - this.#judged.atMs < JUDGED_FOR_MS) return this.#judged.members
    const members = judge(this.table.rows, Number(this.settings.get('votes')), atMs)
    this.#judged = { atMs, members }
    const alive = new Set(members.flatMap(({ health, owner }) => (health === 'alive' ? owner : [])))
    this.#gone = [...this.table.rows.values()]
      .filter(({ owner }) => !alive.has(owner) && owner !== this.self)
      .sort((a, b) => b.heardMs - a.heardMs)
    return members
  }

  others(health: Known['health']): Known[] {
    return this.members().filter((one) => one.health === health && one.owner !== this.self)
  }

  /** Changes a fact of this member. Returns it for a broadcast. */
  tell<T extends Topic>(topic: T, value: NonNullable<Facts[T]>['value']): Entry {
    this.#version = Math.max(this.#version + 1, this.upMs())
    return this.#keep({ [topic]: { version: this.#version, value } })
  }

  /** True if neighbours should hear of it soon. */
  learn({
    entries = [],
    settings = [],
  }: {
    readonly entries?: readonly Entry[]
    readonly settings?: readonly Setting[]
  }): boolean {
    const changed = settings.filter(
      (setting) => setting.stamp < this.#clock.wallMs() + STAMP_AHEAD_MAX_MS && this.settings.merge(setting),
    )
    for (const { name, value } of changed) this.#log.info('a soft setting has changed', { name, value })
    const isUrgent = entries.filter((entry) => this.#learnEntry(entry)).length + changed.length > 0
    if (isUrgent) this.#judged = undefined
    return isUrgent
  }

  /** Call it only while news arrives. A member that is cut off would forget live members. */
  forgetSilent(): void {
    const beforeMs = this.#clock.nowMs() - this.#forgetMs()
    for (const { owner, heardMs, card } of this.table.rows.values()) {
      if (heardMs >= beforeMs || owner === this.self) continue
      this.table.forget(owner)
      if (!card.hasLeft) this.noteLost(owner)
    }
  }

  /** Addresses of earlier members that may still run, behind a long partition for example. */
  lost(): string[] {
    return this.#lost.filter((address) => !this.table.rows.has(address))
  }

  noteLost(address: string): void {
    this.#lost = [...new Set([address, ...this.lost()])].slice(0, LOST_MAX)
  }

  #learnEntry(entry: Entry): boolean {
    if (entry.owner === this.self) return this.#outlive(entry)
    // A peer that forgets later must not bring a forgotten member back.
    if (!this.table.rows.has(entry.owner) && silenceOf(entry) > this.#forgetMs()) return false
    const cluster = entry.facts.card?.value.cluster
    if (cluster !== undefined && cluster !== (this.#cluster ??= cluster))
      return this.#refuse(entry, {
        code: 'door/cluster',
        why: `it belongs to the cluster ${cluster}, this member to ${this.#cluster}`,
      })
    let merged = this.table.merge(entry, this.#clock.nowMs())
    if (merged === 'full' && this.#makeRoom(entry)) merged = this.table.merge(entry, this.#clock.nowMs())
    if (merged !== 'full') return merged === 'urgent'
    return this.#refuse(entry, {
      code: 'member/full',
      why: `${this.table.rows.size} members have told ${this.table.bytes} bytes: split the cluster`,
    })
  }

  /** Forgets a member that is not alive, for one that was heard later. */
  #makeRoom(entry: Entry): boolean {
    const gone = this.#gone.at(-1)
    if (gone === undefined || gone.heardMs >= this.#clock.nowMs() - silenceOf(entry)) return false
    this.#gone.pop()
    if (this.table.rows.get(gone.owner)?.facts === gone.facts) this.table.forget(gone.owner)
    return true
  }

  /**
   * Refutes facts that this incarnation has not published. An earlier one whose clock was ahead leaves such
   * facts.
   */
  #outlive({ incarnation, facts }: Entry): boolean {
    const isAhead = TOPICS.some(
      (topic) => (facts[topic]?.version ?? 0) > (this.own.facts[topic]?.version ?? 0),
    )
    if (incarnation < this.#incarnation || (incarnation === this.#incarnation && !isAhead)) return false
    this.#incarnation = Math.min(incarnation + 1, Number.MAX_SAFE_INTEGER)
    this.#keep(this.own.facts)
    return true
  }

  #keep(facts: Facts): Entry {
    const entry = { owner: this.self, incarnation: this.#incarnation, upMs: this.upMs(), facts }
    this.table.merge(entry, this.#clock.nowMs(), 'own')
    this.#judged = undefined
    return entry
  }

  #refuse({ owner }: Entry, { code, why }: Record<'code' | 'why', string>): false {
    if (this.#clock.nowMs() - this.#refusedMs < REFUSAL_LOGGED_EVERY_MS) return false
    this.#refusedMs = this.#clock.nowMs()
    this.#log.error('the facts of a member are refused', { code, member: owner, why })
    return false
  }

  #forgetMs(): number {
    return 1_000 * Number(this.settings.get('forget-seconds'))
  }
}
