/**
 * Leader election for a gateway group: elects the coordinator by compare-and-set on the head record, without
 * using a control store lease (docs/decisions/0024).
 *
 * The coordinator reads the record on every tick. If the record has its term and is not marked as doubted,
 * the coordinator has authority for a short time, measured from when it sent the read. A gateway that cannot
 * reach the coordinator marks the record as doubted, and a live coordinator clears the mark. If the marked
 * record stays unchanged for longer than authority lasts, any gateway may start the next term.
 *
 * Invariant: every write is a compare-and-set, so two terms never have authority at the same time.
 */
import { type GroupStore, readGroup, type StoredGroup } from './store.ts'
import type { Clock } from '#io/clock.ts'
import { withClockDrift } from '#gateway/head/leases/coordinator.ts'
import { type GroupHead, latest } from '#gateway/head/leases/messages.ts'
import type { HeadRecord } from './codec.ts'
import type { CoordinatorTerm } from './coordinator-term.ts'
import { type GroupSettings, leaseTimings } from './options.ts'

/**
 * Placeholder for the members of a deleted record. It never reports, so the coordinator waits until their
 * leases expire.
 */
const UNKNOWN_MEMBER = '?'

export interface LeaderElectionDeps {
  readonly control: GroupStore
  readonly clock: Clock
  /** Since when this gateway has waited for a message from the coordinator; Infinity if it is not waiting. */
  readonly silentSinceMs: () => number
  /**
   * Returns the floor (the lowest allowed head) for a new term, or undefined while this gateway is not fit to
   * lead.
   */
  readonly floorAfter: (floor: GroupHead | undefined) => GroupHead | undefined
  readonly follow: (holder: HeadRecord['holder']) => void
  readonly begin: (record: HeadRecord) => CoordinatorTerm
}

export class LeaderElection {
  /** The newest head record that was read or written. */
  record: HeadRecord | undefined
  lead: CoordinatorTerm | undefined
  readonly #settings: GroupSettings
  readonly #deps: LeaderElectionDeps
  #seen = { revision: -1, sinceMs: 0 }
  #termMax = 0
  #doubtFromMs = -Infinity
  #campaignFromMs = -Infinity
  #hasLeft = false

  constructor(settings: GroupSettings, deps: LeaderElectionDeps) {
    this.#settings = settings
    this.#deps = deps
  }

  /**
   * Runs one election step. Call it once per tick, and never concurrently.
   *
   * @param address where this gateway listens for other gateways
   * @throws Fault control/*
   */
  async step(address: string): Promise<void> {
    const { control, clock, follow } = this.#deps
    const { id, group, leaseDurationMs } = this.#settings
    if (this.lead === undefined && !this.#isCoordinatorSilent()) {
      this.#doubtFromMs = -Infinity
      return
    }
    const sentMs = clock.nowMs()
    const stored = await readGroup(control, group)
    if (this.#hasLeft) return
    const { record } = stored
    this.#observe(stored)
    if (record?.holder?.id === id && this.lead?.state.round.term === record.term) {
      if (this.lead.isFit()) return this.#renewTerm(this.lead, { ...stored, record }, sentMs)
      this.#campaignFromMs = clock.nowMs() + leaseDurationMs
    }
    this.#endTerm()
    // This gateway has resigned, or never received the confirmation that it had won.
    if (record?.holder?.id === id) return void (await stored.writeRecord({ ...record, holder: undefined }))
    follow(record?.holder)
    await this.#campaign(stored, address)
  }

  /**
   * Resigns, so that a successor can start at once. Call it after this gateway has stopped binding requests.
   *
   * @param high the latest head that this gateway held a lease on
   * @throws Fault control/*
   */
  async leave(high: GroupHead | undefined): Promise<void> {
    const { id, group } = this.#settings
    this.#hasLeft = true
    if (this.lead === undefined) return
    this.lead = undefined
    const { record, writeRecord } = await readGroup(this.#deps.control, group)
    if (record?.holder?.id !== id) return
    const members = record.members.filter((member) => member !== id)
    await writeRecord({ ...record, holder: undefined, members, floor: latest(record.floor, high) })
  }

  #isCoordinatorSilent(): boolean {
    return (
      this.#deps.clock.nowMs() >=
      this.#deps.silentSinceMs() + leaseTimings(this.#settings.leaseDurationMs).silenceMs
    )
  }

  #observe({ record, revision }: StoredGroup): void {
    const nowMs = this.#deps.clock.nowMs()
    if (revision !== this.#seen.revision) this.#seen = { revision, sinceMs: nowMs }
    if (record === undefined) return
    if (record.term !== this.record?.term)
      this.#doubtFromMs = nowMs + leaseTimings(this.#settings.leaseDurationMs).silenceMs
    this.record = record
    this.#termMax = Math.max(this.#termMax, record.term)
  }

  #endTerm(): void {
    this.lead?.end()
    this.lead = undefined
  }

  async #renewTerm(
    lead: CoordinatorTerm,
    stored: StoredGroup & { record: HeadRecord },
    sentMs: number,
  ): Promise<void> {
    const { record, order } = stored
    const { leaseDurationMs } = this.#settings
    const { writing, inheritedUntilMs } = lead.state
    const leaseMsMax = sentMs < inheritedUntilMs ? record.leaseMsMax : leaseDurationMs
    const authority = {
      kind: 'authority',
      untilMs: sentMs + leaseTimings(leaseDurationMs).authorityMs,
    } as const
    // Renew authority before the write, so that leases are still issued while the control store is full.
    if (!record.isDoubted) lead.step(authority)
    if (record.isDoubted || writing !== undefined || leaseMsMax !== record.leaseMsMax) {
      if (!(await stored.writeRecord({ ...record, ...writing, leaseMsMax, isDoubted: false }))) return
      if (this.#hasLeft) return
      if (writing !== undefined) lead.step({ kind: 'recorded' })
      lead.step(authority)
    }
    const response = lead.stepFeedSwitch(order)
    if (order !== undefined && response !== undefined && response !== order.response)
      await stored.writeOrder({ ...order, response })
  }

  async #campaign(stored: StoredGroup, address: string): Promise<void> {
    const { clock, floorAfter, begin, follow } = this.#deps
    const { id, leaseDurationMs } = this.#settings
    const nowMs = clock.nowMs()
    const old =
      stored.record ?? (this.record && { ...this.record, isDoubted: true, members: [UNKNOWN_MEMBER] })
    if (old?.holder !== undefined) {
      if (!old.isDoubted) return this.#doubt(stored, old)
      if (nowMs < this.#seen.sinceMs + withClockDrift(leaseTimings(old.leaseMsMax).authorityMs)) return
    }
    const floor = floorAfter(old?.floor)
    if (floor === undefined || nowMs < this.#campaignFromMs) return
    const record: HeadRecord = {
      term: this.#termMax + 1,
      holder: { id, address },
      isDoubted: false,
      leaseMsMax: Math.max(old?.leaseMsMax ?? 0, leaseDurationMs),
      members: old?.members ?? [id],
      floor,
    }
    if (!(await stored.writeRecord(record)) || this.#hasLeft) return
    this.record = record
    this.#termMax = record.term
    this.lead = begin(record)
    this.lead.step({ kind: 'authority', untilMs: nowMs + leaseTimings(leaseDurationMs).authorityMs })
    follow(record.holder)
  }

  /**
   * Marks the record as doubted. A gateway that cannot reach a live coordinator does so once per lease
   * duration.
   */
  async #doubt({ writeRecord }: StoredGroup, record: HeadRecord): Promise<void> {
    const { clock, control } = this.#deps
    if (clock.nowMs() < this.#doubtFromMs || !this.#isCoordinatorSilent()) return
    if (!(await writeRecord({ ...record, isDoubted: true }))) return
    this.#doubtFromMs = clock.nowMs() + this.#settings.leaseDurationMs
    this.#observe(await readGroup(control, this.#settings.group)) // the timeout starts with this read
  }
}
