/**
 * Leader election for a gateway group, by compare-and-set on the head record (docs/decisions/0064).
 * `head/leases/authority.ts` decides when a gateway may start a term. This file decides when it should:
 *
 * - at once, if the coordinator has resigned, or if most voters have lost it and support this gateway;
 * - a little later if half of them do, so that a live coordinator wins a tie;
 * - otherwise only if it has marked the record as doubted, and no coordinator has cleared the mark.
 *
 * A coordinator resigns if a doubter has more support than it has. Each such change increases the number of gateways
 * that follow the coordinator, so a lasting partition does not make terms alternate.
 */
import { type GroupStore, readGroup, type StoredGroup } from './store.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { faultCode } from '#lib/fault.ts'
import { RoundTrip } from '#net/round-trip.ts'
import {
  authorityEndMs,
  type Candidate,
  claimTerm,
  createCandidate,
  givePromise,
  includes,
  observeElection,
} from '#gateway/head/leases/authority.ts'
import {
  type GroupHead,
  type Heartbeat,
  latest,
  type Peer,
  type Round,
  type TermPromise,
} from '#gateway/head/leases/messages.ts'
import type { HeadRecord } from './codec.ts'
import type { CoordinatorRoute } from './coordinator-route.ts'
import type { CoordinatorTerm } from './coordinator-term.ts'
import type { GroupSettings } from './options.ts'

/**
 * Placeholder for the members of a deleted record. It never reports, so the coordinator waits until their
 * leases expire.
 */
const UNKNOWN_MEMBER = '?'
const DOUBTERS_MAX = 4
/** The faults of a client that finds another store at the address of its own. */
const OTHER_STORE: readonly unknown[] = ['handshake/cluster', 'control/store-mismatch']
/** A coordinator resigns for being slow at most once in this many lease durations: the whole network may be at fault. */
const SLOW_RESIGNATION_LEASES = 3_600

export interface LeaderElectionDeps {
  readonly control: GroupStore
  readonly clock: Clock
  readonly log: Logger
  readonly route: CoordinatorRoute
  /**
   * Returns the floor (the lowest allowed head) for a new term, or undefined while this gateway is not fit to
   * lead.
   */
  readonly floorAfter: (floor: GroupHead | undefined) => GroupHead | undefined
  /**
   * @param endedMs a time by which the authority of all earlier terms had ended
   * @param votingSince a round of the previous term from which this gateway was a voter until the end
   */
  readonly begin: (record: HeadRecord, endedMs: number, votingSince: Round | undefined) => CoordinatorTerm
}

export class LeaderElection {
  readonly self: Peer
  /** The newest head record that was read or written. */
  record: HeadRecord | undefined
  lead: CoordinatorTerm | undefined
  /** True if no voter shows a sign of life, and this gateway may not start a term. */
  areVotersGone = false
  /** True from finding another store at the store's address until the store answers again. */
  isStoreReplaced = false
  readonly #settings: GroupSettings
  readonly #deps: LeaderElectionDeps
  readonly #candidate: Candidate
  readonly #storeRoundTrip = new RoundTrip()
  #seen = { revision: -1, sinceMs: 0 }
  #termMax = 0
  #readMs = -Infinity
  /** Since when the control store has not answered; Infinity if it answered the last read. */
  #unansweredSinceMs = Infinity
  /** When a heartbeat last showed that the coordinator has authority. */
  #servedMs = -Infinity
  #doubt = { fromMs: -Infinity, support: 0 }
  #campaignFromMs = -Infinity
  #abstainUntilMs = -Infinity
  #mayResignFromMs = -Infinity
  #hasLeft = false

  constructor(settings: GroupSettings, self: Peer, deps: LeaderElectionDeps) {
    this.self = self
    this.#settings = settings
    this.#deps = deps
    this.#candidate = createCandidate(this.self, deps.route.times.promiseMsMax, deps.clock.nowMs())
  }

  /** Handles a heartbeat that arrived on the connection to the gateway `via`, and returns the promise to send. */
  receive(via: string, heartbeat: Heartbeat): TermPromise | undefined {
    const { clock, route } = this.#deps
    const { term, sentMs, missing, coordinator } = heartbeat
    const nowMs = clock.nowMs()
    if (this.#hasLeft || term < this.#candidate.known.term) return undefined
    if (term > (this.lead?.state.round.term ?? Infinity)) this.#endTerm()
    this.#termMax = Math.max(this.#termMax, term)
    this.#candidate.liveCoordinator = coordinator.id
    route.receive(via, heartbeat)
    if (missing.length === 0) this.#servedMs = nowMs
    if (coordinator.id === this.self.id || this.isStoreReplaced) return undefined
    if (nowMs < this.#abstainUntilMs && term === this.#candidate.known.term) return undefined
    return givePromise(this.#candidate, { term, sentMs, forMs: route.times.promiseMs }, nowMs)
  }

  isStoreReachable(): boolean {
    return this.#deps.clock.nowMs() < this.#unansweredSinceMs + this.#deps.route.times.takeoverMs
  }

  /**
   * Runs one election step. Call it once per tick, and never concurrently.
   *
   * @throws Fault control/*
   */
  async step(): Promise<void> {
    const { clock, route } = this.#deps
    const sentMs = clock.nowMs()
    if (sentMs < this.#readMs + this.#readIntervalMs() - route.times.tickMs / 2) return
    const stored = await this.#read(sentMs)
    if (this.#hasLeft) return
    const { record } = stored
    const { lead } = this
    // The record was deleted or restored, or the read is older than a heartbeat.
    const isOutdated = (record?.term ?? 0) < this.#candidate.known.term
    if (isOutdated && lead?.hasAuthority()) return this.#renewTerm(lead, stored, this.record as HeadRecord)
    if (isOutdated && lead === undefined && this.#isServed()) return
    this.#observe(stored)
    if (record?.holder?.id === this.self.id && lead?.state.round.term === record.term) {
      const reason = this.#reasonToResign(lead, record)
      if (reason === undefined) return this.#renewTerm(lead, stored, record)
      this.#deps.log.warn('resigning as coordinator of the gateway group', { reason })
      this.#campaignFromMs = clock.nowMs() + this.#settings.leaseDurationMs + this.#graceMs()
    }
    this.#endTerm()
    // This gateway has resigned, or never received the confirmation that it had won.
    if (record?.holder?.id === this.self.id) return void (await stored.writeRecord(this.#resigned(record)))
    route.follow(record?.holder)
    await this.#campaign(stored)
  }

  /**
   * Resigns, so that any gateway can start a term at once. Call it after this gateway has stopped binding requests.
   *
   * @param high the latest head that this gateway held a lease on
   * @throws Fault control/*
   */
  async leave(high: GroupHead | undefined): Promise<void> {
    const { id, group } = this.#settings
    this.#hasLeft = true
    this.lead = undefined
    const { claim } = this.#candidate
    if (claim === undefined && this.record?.holder?.id !== id) return
    for (let isDone = false; !isDone; ) {
      const { record, revision, writeRecord } = await readGroup(this.#deps.control, group)
      if (record === undefined) return
      const members = record.members.filter((member) => member !== id)
      if (record.holder?.id === id)
        isDone = await writeRecord({ ...this.#resigned(record), members, floor: latest(record.floor, high) })
      // A claim that is still in transit would leave a term that nobody resigns.
      else isDone = revision !== claim?.revision || (await writeRecord(record))
    }
  }

  #resigned(record: HeadRecord): HeadRecord {
    return { ...record, holder: undefined, voters: record.voters.filter(({ id }) => id !== this.self.id) }
  }

  /** Returns true while a coordinator with authority is sending heartbeats. */
  #isServed(): boolean {
    const { clock, route } = this.#deps
    return route.isReached() && clock.nowMs() < this.#servedMs + route.times.silenceMs
  }

  /** A follower reads the record now and then, so that it knows its peers if the store and the coordinator fail together. */
  #readIntervalMs(): number {
    const { clock, route } = this.#deps
    const { tickMs, heartbeatMs, takeoverMs } = route.times
    if (this.lead !== undefined) return this.lead.isWriting() ? tickMs : heartbeatMs
    if (this.#isServed()) return this.#settings.leaseDurationMs
    return clock.nowMs() < this.#servedMs + takeoverMs ? tickMs : heartbeatMs
  }

  async #read(sentMs: number): Promise<StoredGroup> {
    const { control, clock, route } = this.#deps
    const { group, leaseDurationMs } = this.#settings
    const isRetry = this.#unansweredSinceMs < sentMs
    this.#readMs = sentMs
    this.#unansweredSinceMs = Math.min(this.#unansweredSinceMs, sentMs)
    const stored = await readGroup(control, group).catch((error: unknown) => {
      // Gateways that start now form a group in the other store, so this one must not go on with promises alone.
      this.isStoreReplaced ||= OTHER_STORE.includes(faultCode(error))
      if (this.isStoreReplaced) this.#endTerm()
      throw error
    })
    const nowMs = clock.nowMs()
    this.isStoreReplaced = false
    this.#unansweredSinceMs = Infinity
    // A read that waited for an election says nothing about the distance.
    this.#storeRoundTrip.add(Math.min(nowMs - sentMs, leaseDurationMs / 2))
    // A store that comes back empty may have lost the record of a live coordinator, which will write it again.
    if (isRetry && stored.record === undefined) this.#campaignFromMs = nowMs + route.times.promiseMsMax
    return stored
  }

  /** Returns how long a live gateway may take to react to the head record. */
  #graceMs(): number {
    return this.#settings.leaseDurationMs / 2 + 2 * (this.#storeRoundTrip.smoothedMs() ?? 0)
  }

  #observe({ record, revision }: StoredGroup): void {
    const nowMs = this.#deps.clock.nowMs()
    if (revision !== this.#seen.revision) this.#seen = { revision, sinceMs: nowMs }
    this.areVotersGone = false
    if (record === undefined) return
    observeElection(this.#candidate, { ...record, revision }, nowMs)
    // Only the coordinator clears a doubt.
    if (!record.isDoubted && includes(record.doubters, this.self.id) && record.holder !== undefined)
      this.#candidate.liveCoordinator = record.holder.id
    this.record = record
    this.#termMax = Math.max(this.#termMax, record.term)
  }

  #endTerm(): void {
    this.lead?.end()
    this.lead = undefined
  }

  #reasonToResign(lead: CoordinatorTerm, { isDoubted, doubters }: HeadRecord): string | undefined {
    const nowMs = this.#deps.clock.nowMs()
    const doubter = isDoubted ? doubters.at(-1) : undefined
    if (!lead.isFit()) return 'another gateway has a later head or term'
    if (doubter !== undefined && doubter.support > lead.followers.support())
      return `more gateways reach ${doubter.id} than this one`
    if (nowMs < this.#mayResignFromMs || !lead.isSlowForMost()) return undefined
    this.#mayResignFromMs = nowMs + SLOW_RESIGNATION_LEASES * this.#settings.leaseDurationMs
    return 'most gateways respond to it too late'
  }

  /** Writes the coordinator's changes over `record`, clears a doubt, and carries out an operator's order. */
  async #renewTerm(lead: CoordinatorTerm, stored: StoredGroup, record: HeadRecord): Promise<void> {
    const { order } = stored
    const hasInherited = this.#deps.clock.nowMs() < lead.state.inheritedUntilMs
    const leaseMsMax = hasInherited ? record.leaseMsMax : this.#settings.leaseDurationMs
    const next = { ...record, ...lead.prepareWrite(this.#graceMs()), leaseMsMax, isDoubted: false }
    if (record.isDoubted) this.#deps.route.dialDoubters(record)
    if (lead.isWriting() || JSON.stringify(next) !== JSON.stringify(stored.record)) {
      if (!(await stored.writeRecord(next)) || lead !== this.lead) return
      this.record = next
      lead.confirmWrite()
    }
    const response = lead.stepFeedSwitch(order)
    if (order !== undefined && response !== undefined && response !== order.response)
      await stored.writeOrder({ ...order, response })
  }

  async #campaign(stored: StoredGroup): Promise<void> {
    const { clock, route } = this.#deps
    const nowMs = clock.nowMs()
    const old =
      stored.record ??
      (this.record && { ...this.record, isDoubted: true, voters: [], members: [UNKNOWN_MEMBER] })
    // A claim whose outcome is unknown stops this gateway's promises until the revision changes.
    if (stored.record && this.#candidate.claim) return void (await stored.writeRecord(stored.record))
    if (old?.holder === undefined) return this.#claim(stored, old)
    const { promiseMs, takeoverMs } = route.times
    const graceMs = this.#graceMs()
    const isVoter = includes(old.voters, this.self.id)
    // A new coordinator first needs time to collect its voters' promises.
    const { sinceMs } = this.#candidate.known
    const quietMs = nowMs - (this.#servedMs >= sinceMs ? this.#servedMs : sinceMs + (isVoter ? graceMs : 0))
    if (quietMs < promiseMs) return
    const support = 1 + route.supporters().filter(({ id }) => includes(old.voters, id)).length
    if (isVoter && 2 * support > old.voters.length && !route.isReached()) return this.#claim(stored, old)
    if (isVoter && quietMs < promiseMs + graceMs) return
    if (isVoter && 2 * support === old.voters.length && !route.isReached()) return this.#claim(stored, old)
    if (!old.isDoubted) return this.#raiseDoubt(stored, old)
    const ignoredMs = nowMs - this.#seen.sinceMs
    if (ignoredMs < graceMs) return
    if (authorityEndMs(this.#candidate, old, nowMs) < Infinity) return this.#claim(stored, old)
    this.areVotersGone = ignoredMs >= takeoverMs && !route.isReached()
    if (this.areVotersGone && stored.order?.isForced === true)
      await this.#claim(stored, { ...old, voters: [] })
  }

  /** Starts the next term, as soon as this gateway's promise has expired. */
  async #claim({ revision, writeRecord }: StoredGroup, old: HeadRecord | undefined): Promise<void> {
    const { clock, floorAfter, begin, route } = this.#deps
    const { self } = this
    const nowMs = clock.nowMs()
    const floor = floorAfter(old?.floor)
    if (floor === undefined || nowMs < this.#campaignFromMs) return
    const endedMs = claimTerm(this.#candidate, { term: 0, voters: [], ...old, revision }, nowMs)
    if (endedMs === undefined) {
      this.#abstainUntilMs = nowMs + this.#graceMs()
      return
    }
    // The voters of a coordinator that resigned have not had time to show their support.
    const kept = old?.holder === undefined && includes(old?.voters ?? [], self.id) ? (old?.voters ?? []) : []
    const record: HeadRecord = {
      term: this.#termMax + 1,
      holder: self,
      voters: [...new Map([self, ...route.supporters(), ...kept].map((peer) => [peer.id, peer])).values()],
      votersStep: 0,
      isDoubted: false,
      doubters: [],
      leaseMsMax: Math.max(old?.leaseMsMax ?? 0, this.#settings.leaseDurationMs),
      members: old?.members ?? [self.id],
      floor,
    }
    if (!(await writeRecord(record)) || this.#hasLeft) return
    if (record.term < this.#candidate.known.term) return // a heartbeat has announced the next term meanwhile
    observeElection(this.#candidate, { ...record, revision: -1 }, clock.nowMs())
    this.record = record
    this.#termMax = record.term
    this.areVotersGone = false
    route.follow(self)
    const wasVoter = old?.votersStep !== undefined && includes(old.voters, self.id)
    this.lead = begin(record, endedMs, wasVoter ? { term: old.term, step: old.votersStep } : undefined)
  }

  /** Marks the record as doubted. While the coordinator clears the mark, a gateway repeats it only now and then. */
  async #raiseDoubt({ writeRecord }: StoredGroup, record: HeadRecord): Promise<void> {
    const { clock, route } = this.#deps
    const support = 1 + route.supporters().length
    if (clock.nowMs() < this.#doubt.fromMs && support <= this.#doubt.support) return
    const others = record.doubters.filter(({ id }) => id !== this.self.id).slice(1 - DOUBTERS_MAX)
    if (await writeRecord({ ...record, isDoubted: true, doubters: [...others, { ...this.self, support }] }))
      this.#doubt = { fromMs: clock.nowMs() + route.times.recoveryMs, support }
  }
}
