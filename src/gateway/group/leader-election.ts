/**
 * Leader election for a gateway group (docs/decisions/0064). A gateway starts a *term* as the coordinator by
 * a compare-and-set, its *claim*, on the group's *head record* in the control store. That record names the
 * coordinator, the voters, the members and the *floor*, a lower bound for the served head.
 *
 * The other gateways answer each heartbeat of the coordinator with a *promise* not to start a term for some
 * time. The coordinator has *authority* while it has a valid promise from every voter. A gateway that has
 * lost the coordinator *supports* the gateways that it still reaches.
 *
 * `head/leases/authority.ts` decides when a gateway may start a term. This file decides when it should:
 *
 * - at once, if the coordinator has resigned, or if most voters have lost it and support this gateway;
 * - a little later if half of them do, so that a live coordinator wins a tie;
 * - otherwise only if it has marked the record as *doubted* (`isDoubted`), and no coordinator has cleared the
 * mark.
 *
 * A gateway that is not a voter starts a term only on an operator's order, or after `--voter-timeout`.
 *
 * A coordinator resigns if a gateway that has set the mark (a *doubter*) has more support than it has. Each
 * such change increases the number of gateways that follow the coordinator, so a lasting partition does not
 * make terms alternate.
 *
 * A gateway that keeps its election state on disk (its *hard state*) needs no control store to stop or to
 * restart. A coordinator *transfers* its term to a follower, or to its own next *incarnation*, the process
 * after the restart. A follower *withdraws*: it gives up its right to start a term, so that its promise is no
 * longer needed. Rule numbers refer to `head/leases/README.md`.
 */
import { type GroupStore, readGroup, type StoredGroup } from './store.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { splitThread } from '#base/io/net/transport.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import {
  acceptTransfer,
  authorityEndMs,
  type Candidate,
  claimTerm,
  commitmentsOf,
  createCandidate,
  descendsFrom,
  distinct,
  givePromise,
  includes,
  observeElection,
  restoreCommitments,
  stepDown,
  transferTo,
  unrecordedTransfer,
  withdraw,
} from '#gateway/head/leases/authority.ts'
import { GATEWAYS_MAX, isRecorded, UNKNOWN_MEMBER } from '#gateway/head/leases/coordinator.ts'
import {
  durableIdOf,
  type GroupHead,
  type Heartbeat,
  mergeHeads,
  type Peer,
  type Round,
  type TermPromise,
  type Withdrawal,
} from '#gateway/head/leases/messages.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { HeadRecord, Transfer } from './codec.ts'
import type { HardStateFile } from './hard-state.ts'
import type { CoordinatorRoute } from './coordinator-route.ts'
import type { CoordinatorTerm } from './coordinator-term.ts'
import type { GroupSettings } from './options.ts'

/** The number of doubters that the head record lists. */
const DOUBTERS_MAX = 4
/** The faults which mean that a different control store now responds at the configured address. */
const OTHER_STORE: readonly FaultCode[] = ['handshake/cluster', 'control/store-mismatch']
/**
 * A coordinator resigns for being slow at most once in this many lease durations, because the whole network
 * may be at fault.
 */
const SLOW_RESIGNATION_LEASES = 3_600

export interface LeaderElectionDeps {
  readonly control: GroupStore
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
  readonly route: CoordinatorRoute
  readonly hardState?: HardStateFile | undefined
  readonly send: (message: Withdrawal) => void
  /**
   * Returns the floor (the lowest allowed head) for a new term, or undefined while this gateway is not fit to
   * lead.
   */
  readonly floorAfter: (floor: GroupHead | undefined) => GroupHead | undefined
  /**
   * Starts coordinating the term of `record`.
   *
   * @param endedMs a time by which the authority of all earlier terms had ended
   * @param known the transfer that conferred the term. After an election it has `votingSince` instead: the
   * point (`Round`) in the previous term from which this gateway was a voter until its end.
   */
  readonly begin: (
    record: HeadRecord,
    endedMs: number,
    known: Partial<Transfer> & { readonly votingSince?: Round | undefined },
  ) => CoordinatorTerm
}

export class LeaderElection {
  readonly self: Peer
  /** The newest head record that was read or written. */
  record: HeadRecord | undefined
  /** The term that this gateway coordinates, if any. */
  lead: CoordinatorTerm | undefined
  /** True if no voter responds, and this gateway may not start a term without one. */
  areVotersGone = false
  /** True while a different control store responds at the configured address. */
  isStoreReplaced = false
  /** The voters of the last record that was read, by this incarnation or an earlier one. */
  peers: readonly Peer[]
  /** True once a coordinator has acknowledged this gateway's withdrawal. */
  isReleased = false

  readonly #settings: GroupSettings
  readonly #deps: LeaderElectionDeps
  readonly #candidate: Candidate

  readonly #storeRoundTrip = new RoundTrip()
  /** The revision of the head record, and when it was first read. */
  #seen = { revision: -1, sinceMs: 0 }
  /** The highest term in any record or heartbeat. */
  #termMax = 0
  /** When the last read of the control store was sent. */
  #readMs = -Infinity
  /** Since when the control store has not answered; Infinity if it answered the last read. */
  #unansweredSinceMs = Infinity
  #answeredMs = -Infinity

  /** The later of the last heartbeat and the last recovery of the control store. `--voter-timeout` counts from then. */
  #watchedSinceMs = Infinity
  /** When a heartbeat last showed that the coordinator has authority. */
  #authoritySeenMs = -Infinity
  /** The earliest time to mark the record as doubted again, unless this gateway has more support than last time. */
  #doubt = { fromMs: -Infinity, support: 0 }
  /** This gateway starts no term before this time. */
  #campaignFromMs = -Infinity
  /** This gateway gives the current term no promise before this time, so that its last promise can expire. */
  #abstainUntilMs = -Infinity
  /** The earliest time at which this gateway may resign for being slow. */
  #mayResignFromMs = -Infinity

  #hasLeft = false
  /** A term that was transferred to this gateway or was left by its previous incarnation, and has not begun yet. */
  #inherited: Transfer | undefined

  constructor(settings: GroupSettings, self: Peer, deps: LeaderElectionDeps) {
    this.self = self
    this.#settings = settings
    this.#deps = deps
    this.#candidate = createCandidate(this.self, deps.route.times.promiseMsMax, deps.clock.nowMs())

    const restored = deps.hardState?.restored
    if (restored !== undefined) restoreCommitments(this.#candidate, restored)
    this.peers = restored?.peers ?? []
    this.#inherited = restored?.lead
  }

  /** Handles a heartbeat that arrived on the connection to the gateway `via`, and returns the promise to send. */
  receive(via: string, heartbeat: Heartbeat): TermPromise | undefined {
    const { clock, route } = this.#deps
    const { term, sentMs, missing, coordinator } = heartbeat
    const nowMs = clock.nowMs()
    if (term < this.#candidate.known.term) return undefined

    // A later term supersedes the one that this gateway coordinates or has inherited.
    if (term > (this.lead?.state.round.term ?? Infinity)) this.#endTerm()
    if (term > (this.#inherited?.record.term ?? Infinity)) this.#inherited = undefined

    this.#termMax = Math.max(this.#termMax, term)
    this.#candidate.liveCoordinator = coordinator.id
    this.#watchedSinceMs = nowMs
    route.receive(via, heartbeat)
    // `missing` lists voters whose promise the coordinator lacks, so it is empty while it has authority.
    if (missing.length === 0) this.#authoritySeenMs = nowMs

    if (coordinator.id === this.self.id || this.isStoreReplaced || this.#hasLeft) return undefined
    if (nowMs < this.#abstainUntilMs && term === this.#candidate.known.term) return undefined
    return givePromise(this.#candidate, { term, sentMs, forMs: route.times.promiseMs }, nowMs)
  }

  /**
   * Handles a transfer: follows its recipient, or begins the term if this gateway is the recipient.
   *
   * @throws Fault disk/*
   */
  async receiveTransfer(transfer: Transfer): Promise<void> {
    const { clock, route, begin } = this.#deps
    const { record } = transfer
    const nowMs = clock.nowMs()
    if (record.term <= this.#candidate.known.term) return

    if (record.holder?.id !== this.self.id) route.follow(record.holder)
    if (!acceptTransfer(this.#candidate, record, nowMs)) return

    // Save the term to the hard state before using it. Omit what the transfer says about read leases (`held`
    // and `holders`), which will be outdated if the term has to begin later.
    const inherited = { ...transfer, held: undefined, holders: undefined }
    this.#inherited = inherited
    await this.#save()
    if (this.#inherited !== inherited || this.#needsElection(inherited)) return

    this.#inherited = undefined
    if (record.term !== this.#candidate.known.term || this.isStoreReplaced) return

    this.#adopt(record)
    this.lead = begin(record, nowMs, transfer)
  }

  /**
   * Saves the hard state, and resumes the term of the previous incarnation unless the control store has a later one.
   *
   * @throws Fault disk/*
   */
  async tick(): Promise<void> {
    const { route, floorAfter } = this.#deps

    // Transfer the previous incarnation's term to this one. First wait until the control store has responded
    // or has timed out, because it may show a later term, and until this gateway is fit to lead.
    const old = this.#inherited
    const isFromPreviousIncarnation = old !== undefined && old.record.holder?.id !== this.self.id
    const hasTriedStore = this.record !== undefined || !this.isStoreReachable(route.times.silenceMs)
    if (isFromPreviousIncarnation && hasTriedStore && floorAfter(old.record.floor)) {
      this.#inherited = undefined
      await this.receiveTransfer({ ...old, record: { ...old.record, ...transferTo(this.self, old.record) } })
    }

    await this.#save().catch((error: unknown) => {
      // Step down if a voter at another address, and so with another disk, can take over. Without its hard
      // state, this gateway cannot write the head record, not even to resign.
      const canTakeOver = ({ id, address }: Peer): boolean =>
        includes(this.peers, id) && splitThread(address).address !== splitThread(this.self.address).address
      if (this.isStoreReachable(route.times.silenceMs) && this.lead?.followers.staying().some(canTakeOver))
        this.#endTerm()
      throw error
    })
  }

  /**
   * Returns how long this gateway may go without a tick. Returns undefined unless its group is steady, which
   * means that a coordinator with authority is sending heartbeats and has no change under way.
   */
  idleMs(): number | undefined {
    const { clock, route } = this.#deps
    const { tickMs, heartbeatMs, renewMs } = route.times
    const { lead } = this

    if (lead === undefined) {
      const hasRecentHeartbeat =
        route.isReached() && clock.nowMs() < this.#authoritySeenMs + heartbeatMs + tickMs
      return hasRecentHeartbeat ? renewMs / 2 : undefined
    }

    if (!lead.isSteady()) return undefined
    return lead.followers.isEmpty() && lead.isFloorCurrent() ? renewMs : heartbeatMs
  }

  /** Returns false once the control store has failed to answer for `timeoutMs`. */
  isStoreReachable(timeoutMs = this.#deps.route.times.takeoverMs): boolean {
    return this.#deps.clock.nowMs() < this.#unansweredSinceMs + timeoutMs
  }

  /**
   * Runs one election step, if a read of the head record is due. Call it once per tick, and never
   * concurrently. The first of these cases that applies decides what it does with the record, whose `holder`
   * is the coordinator:
   *
   * 1. The record is outdated, and the group works: the coordinator rewrites it, and a follower ignores it.
   * 2. This gateway has inherited a term that has not begun: it waits, or records that term.
   * 3. This gateway is the recorded coordinator, and has no reason to resign: it renews its term.
   * 4. The record names a coordinator of an outdated term: this gateway campaigns without following it.
   * 5. The record names this gateway, which does not coordinate: it writes its resignation.
   * 6. Otherwise it follows the recorded coordinator, and checks whether to replace it (`#campaign`).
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

    // The record may show an earlier term than this gateway knows: it was deleted or restored, or predates a
    // transfer, or the read is older than a heartbeat. A coordinator then writes its own record again, and a
    // follower of a working coordinator ignores it.
    const isOutdated = (record?.term ?? 0) < this.#candidate.known.term
    if (isOutdated && lead && (lead.hasAuthority() || isHeirOf(record, lead.state.round.term)))
      return this.#renewTerm(lead, stored, this.record as HeadRecord)
    if (isOutdated && lead === undefined && this.#hasWorkingCoordinator()) return

    this.#observe(stored)

    // Keep an inherited term while the record has no later election. `tick` or `receiveTransfer` begins it.
    const inherited = this.#inherited
    if (inherited && isHeirOf(record, inherited.record.term)) {
      if (!this.#needsElection(inherited)) return

      // This gateway cannot begin the term, because its leases are too long. So it records the term now, and
      // resigns in a later step. Until then the term stays in its hard state, because all the voters in the
      // stored record may have withdrawn, which would leave no gateway that may start a term.
      if (record?.term !== inherited.record.term) {
        await stored.writeRecord(inherited.record)
        return
      }
    }
    this.#inherited = undefined

    // As the recorded coordinator, continue the term unless another gateway would do better.
    if (record?.holder?.id === this.self.id && lead?.state.round.term === record.term) {
      const reason = this.#reasonToResign(lead, record)
      if (reason === undefined) return this.#renewTerm(lead, stored, record)

      this.#deps.log.warn('resigning as coordinator of the gateway group', { reason })
      this.#campaignFromMs = clock.nowMs() + this.#settings.leaseDurationMs + this.#graceMs()
    }

    // From here on, this gateway does not coordinate.
    this.#endTerm()
    const namesOutdatedCoordinator = record?.holder !== undefined && record.term < this.#candidate.known.term
    if (namesOutdatedCoordinator) return this.#campaign(stored)

    // Remove this gateway from the record if it has stepped down, or never received the confirmation that it had won.
    if (record?.holder?.id === this.self.id) {
      await stored.writeRecord(this.#resigned(record))
      return
    }

    route.follow(record?.holder)
    await this.#campaign(stored)
  }

  /**
   * Leaves the group, so that no other gateway waits for this one. Call it after this gateway has stopped binding
   * requests, and keep ticking until it has resolved.
   *
   * @param high the latest head that this gateway held a lease on
   * @throws Fault control/*, disk/*
   */
  async leave(high: GroupHead | undefined): Promise<void> {
    const { clock, route, hardState, send } = this.#deps
    this.#hasLeft = true

    // Transfer the term or withdraw, until a coordinator acknowledges the withdrawal. Check the role in each
    // iteration, because gateways that stop together may transfer a term to each other.
    const untilMs = clock.nowMs() + route.times.recoveryMs
    while (hardState?.save && !this.isReleased && clock.nowMs() < untilMs) {
      if (this.lead !== undefined) {
        if (!(await this.#transfer(this.lead))) break
      } else if (route.coordinator === undefined) {
        break
      } else if (
        route.isReached() &&
        route.coordinator.id !== this.self.id &&
        this.#inherited === undefined
      ) {
        const withdrawal = withdraw(this.#candidate, route.heartbeat?.term ?? 0)
        if (withdrawal === undefined || !(await this.#save())) break
        send(withdrawal)
      }

      await clock.sleep(route.times.tickMs)
    }

    await this.#resign(high)
  }

  /**
   * Transfers the term if a follower can take it. Returns true if `leave` should keep going: either the term
   * was transferred, or another voter may still become able to take it.
   */
  async #transfer(lead: CoordinatorTerm): Promise<boolean> {
    const { state, followers } = lead
    const own = lead.transferable()
    if (own === undefined) return false

    // The successor must be a recorded member with a hard state. Only such a gateway has an id with a suffix
    // that counts its starts, which `durableIdOf` removes.
    const successor = followers.staying().find(({ id }) => durableIdOf(id) !== id && isRecorded(state, id))
    if (successor === undefined) return own.record.voters.length > 1

    // Tell the successor which gateways may still hold a read lease (`holders`), and which head is served
    // (`held`).
    const record = { ...own.record, ...transferTo(successor, own.record) }
    const nowMs = this.#deps.clock.nowMs()
    const holders = [...state.gateways]
      .filter(([id, { untilMs }]) => nowMs < untilMs && id !== this.self.id)
      .map(([id]) => id)
    const transfer = {
      ...own,
      record,
      holders,
      held: state.phase.kind === 'takeover' ? undefined : state.phase.served,
    }

    // Erase the term from the hard state before sending the transfer, so that a restart cannot resume it
    // (A9).
    this.lead = undefined
    await this.receiveTransfer(transfer)
    await this.#save()
    followers.broadcast(transfer)
    return true
  }

  /**
   * Resigns in the control store, so that any gateway can start a term at once. If the store does not
   * respond, the term stays in the hard state, for the next incarnation.
   *
   * @param high the latest head that this gateway has leased, to which the floor is raised
   */
  async #resign(high: GroupHead | undefined): Promise<void> {
    const { id } = this.self
    const { claim, known } = this.#candidate
    const term = this.lead?.state.round.term
    const isOwn = (record: HeadRecord | undefined): boolean =>
      isHeirOf(record, term) || (record?.holder?.id === id && record.term >= known.term)

    // Repeat until a compare-and-set succeeds, or none is needed.
    let isDone = claim === undefined && !isOwn(this.record)
    while (!isDone) {
      const { record, revision, writeRecord } = await this.#read(this.#deps.clock.nowMs())
      if (record === undefined) return

      this.lead = undefined
      if (isOwn(record)) {
        const members = record.members.filter((member) => member !== id)
        isDone = await writeRecord({
          ...this.#resigned(record),
          members,
          floor: mergeHeads(record.floor, [high]),
        })
      } else {
        // The record is not this gateway's, but its claim may still be in transit. A claim is a
        // compare-and-set on one revision, so rewrite the record unchanged to make it fail. Otherwise it
        // could start a term that nobody resigns.
        isDone = revision !== claim?.revision || (await writeRecord(record))
      }
    }
  }

  /** Saves the hard state. Resolves to true once it is on disk, and to false if it cannot be saved. */
  async #save(): Promise<boolean> {
    const { hardState, route } = this.#deps
    const known = route.coordinator ? [route.coordinator, ...this.peers] : this.peers
    const peers = distinct(known).slice(0, GATEWAYS_MAX)
    const lead = this.lead?.transferable() ?? this.#inherited
    return hardState?.save?.({ ...commitmentsOf(this.#candidate), peers, lead }) ?? false
  }

  /**
   * Returns true if this gateway has received a term that it cannot begin, because its own leases are longer
   * than that term's (A9).
   */
  #needsElection({ record, leaseDurationMs }: Transfer): boolean {
    return record.holder?.id === this.self.id && leaseDurationMs < this.#settings.leaseDurationMs
  }

  /** Returns the record without a coordinator, and without this gateway among the voters. */
  #resigned(record: HeadRecord): HeadRecord {
    return { ...record, holder: undefined, voters: record.voters.filter(({ id }) => id !== this.self.id) }
  }

  /** Returns true while a coordinator with authority is sending heartbeats. */
  #hasWorkingCoordinator(): boolean {
    const { clock, route } = this.#deps
    return route.isReached() && clock.nowMs() < this.#authoritySeenMs + route.times.silenceMs
  }

  /**
   * Returns the time between two reads of the head record. The shortest, one tick, applies to a coordinator
   * that has a change to write, and to a follower that has just lost its coordinator. Even a follower of a
   * working coordinator reads the record now and then, so that it knows its peers if the store and the
   * coordinator fail together.
   */
  #readIntervalMs(): number {
    const { clock, route } = this.#deps
    const { tickMs, heartbeatMs, takeoverMs } = route.times

    // Even an idle coordinator must read often enough to clear a doubt before the doubter claims the next term.
    if (this.lead?.isSteady() && this.lead.isFloorCurrent()) return 2 * heartbeatMs
    if (this.lead !== undefined) return this.lead.isWriting() ? tickMs : heartbeatMs

    if (this.#hasWorkingCoordinator()) return this.#settings.leaseDurationMs
    return clock.nowMs() < this.#authoritySeenMs + takeoverMs ? tickMs : heartbeatMs
  }

  /**
   * Reads the group's keys, and tracks the health of the control store. Each record write saves the hard
   * state first (A7).
   */
  async #read(sentMs: number): Promise<StoredGroup> {
    const { control, clock, route } = this.#deps
    const { group, leaseDurationMs } = this.#settings
    const isRetry = this.#unansweredSinceMs < sentMs
    this.#readMs = sentMs
    this.#unansweredSinceMs = Math.min(this.#unansweredSinceMs, sentMs)

    const stored = await readGroup(control, group).catch((error: unknown) => {
      // Step down if the store was replaced. Gateways that start now form a group in the new store, so this
      // one must not keep its authority through promises alone.
      this.isStoreReplaced ||= hasFaultCode(error, OTHER_STORE)
      if (this.isStoreReplaced) this.#endTerm()
      throw error
    })

    const nowMs = clock.nowMs()
    this.isStoreReplaced = false
    this.#unansweredSinceMs = Infinity

    // Restart `--voter-timeout` after an outage of the store, during which the voters could not respond
    // through it.
    if (nowMs > this.#answeredMs + route.times.recoveryMs) this.#watchedSinceMs = nowMs
    this.#answeredMs = nowMs

    // Cap the sample, because a read that waited for an election in the store does not reflect the network's
    // latency.
    this.#storeRoundTrip.add(Math.min(nowMs - sentMs, leaseDurationMs / 2))

    // Delay any campaign if the store comes back empty. It may have lost the record of a live coordinator,
    // which will write it again.
    if (isRetry && stored.record === undefined) this.#campaignFromMs = nowMs + route.times.promiseMsMax

    return { ...stored, writeRecord: (record) => this.#save().then(() => stored.writeRecord(record)) }
  }

  /** Returns how long a live gateway may take to react to the head record. */
  #graceMs(): number {
    return this.#settings.leaseDurationMs / 2 + 2 * (this.#storeRoundTrip.smoothedMs() ?? 0)
  }

  /** Updates this gateway's knowledge of the term and the voters from a read of the control store. */
  #observe({ record, revision }: StoredGroup): void {
    const nowMs = this.#deps.clock.nowMs()
    if (revision !== this.#seen.revision) this.#seen = { revision, sinceMs: nowMs }
    this.areVotersGone = false
    if (record === undefined) return

    observeElection(this.#candidate, { ...record, revision }, nowMs)

    // If this gateway's doubt was cleared, the coordinator is alive, because no other gateway clears it.
    if (!record.isDoubted && includes(record.doubters, this.self.id) && record.holder !== undefined)
      this.#candidate.liveCoordinator = record.holder.id

    this.record = record
    this.peers = record.voters
    this.#termMax = Math.max(this.#termMax, record.term)
  }

  /** Stops coordinating, if this gateway does. It does not write the head record. */
  #endTerm(): void {
    if (this.lead === undefined) return

    stepDown(this.#candidate, this.#deps.clock.nowMs())
    this.lead.end()
    this.lead = undefined
  }

  /** Returns why the coordinator should resign, or undefined if it should continue. */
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

  /**
   * Writes the coordinator's changes over `record`, clears a doubt, and carries out an operator's order to
   * switch feeds.
   */
  async #renewTerm(lead: CoordinatorTerm, stored: StoredGroup, record: HeadRecord): Promise<void> {
    const { order } = stored

    // Keep the recorded lease duration while leases of earlier terms may be outstanding.
    const hasInherited = this.#deps.clock.nowMs() < lead.state.inheritedUntilMs
    const leaseMsMax = hasInherited ? record.leaseMsMax : this.#settings.leaseDurationMs
    const changes = lead.prepareWrite(this.#graceMs(), this.#deps.control.isCompacted?.() ?? true)
    const next = { ...record, ...changes, leaseMsMax, isDoubted: false }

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

  /** Takes the next step towards replacing the coordinator, by the rules in this file's header. */
  async #campaign(stored: StoredGroup): Promise<void> {
    const { clock, route } = this.#deps
    const nowMs = clock.nowMs()

    // If the store has lost the record, use the last one that was read, with unknown voters and members.
    const old =
      stored.record ??
      (this.record && { ...this.record, isDoubted: true, voters: [], members: [UNKNOWN_MEMBER] })

    // If the outcome of this gateway's last claim is unknown, rewrite the record unchanged. The new revision
    // makes that compare-and-set fail if it is still in transit. Until then this gateway may give no
    // promises, because it may have started a term.
    if (stored.record && this.#candidate.claim) {
      await stored.writeRecord(stored.record)
      return
    }

    // Without a coordinator, there is nobody to wait for.
    if (old?.holder === undefined) return this.#claim(stored, old)

    // Wait until the coordinator has shown no authority for the length of a promise. A voter gives a new coordinator
    // extra time to collect its first promises.
    const { promiseMs, takeoverMs } = route.times
    const graceMs = this.#graceMs()
    const isVoter = includes(old.voters, this.self.id)
    const termSeenMs = this.#candidate.known.sinceMs
    const authorityDueMs = isVoter ? termSeenMs + graceMs : termSeenMs
    const hasHadAuthority = this.#authoritySeenMs >= termSeenMs
    const quietMs = nowMs - (hasHadAuthority ? this.#authoritySeenMs : authorityDueMs)
    if (quietMs < promiseMs) return

    // A voter that gets no heartbeats claims the next term at once with the support of most voters, and after
    // the grace period with half of them.
    if (isVoter) {
      const support = 1 + route.supporters().filter(({ id }) => includes(old.voters, id)).length
      const hasMajority = 2 * support > old.voters.length
      const hasHalf = 2 * support === old.voters.length

      if (hasMajority && !route.isReached()) return this.#claim(stored, old)
      if (quietMs < promiseMs + graceMs) return
      if (hasHalf && !route.isReached()) return this.#claim(stored, old)
    }

    // Otherwise mark the record, and claim the term only if the coordinator fails to clear the mark.
    if (!old.isDoubted) return this.#raiseDoubt(stored, old)
    const ignoredMs = nowMs - this.#seen.sinceMs
    if (ignoredMs < graceMs) return

    // The end of the coordinator's authority is known only to a gateway whose promise it needs, as from a voter.
    const canEndAuthority = authorityEndMs(this.#candidate, old, nowMs) < Infinity
    if (canEndAuthority) return this.#claim(stored, old)

    // This gateway is no voter in the stored record. If it knows of a transfer of the term that the recipient
    // has not recorded, it records that transfer itself (A10). The stored voters may all have withdrawn,
    // whereas the transfer names voters that can still start a term.
    const transfer = unrecordedTransfer(this.#candidate, old)
    if (transfer) {
      await stored.writeRecord({ ...old, ...transfer, votersStep: 0 })
      return
    }

    this.areVotersGone = ignoredMs >= takeoverMs && !route.isReached()
    if (this.areVotersGone) await this.#forceIfAllowed(stored, old)
  }

  /**
   * Starts a term although this gateway is no voter, if the operator has forced that or `--voter-timeout` has
   * passed. This waives the rule that only a voter may start a term (A4), but keeps the floor.
   */
  async #forceIfAllowed(stored: StoredGroup, old: HeadRecord): Promise<void> {
    const { clock, log, metrics } = this.#deps
    const silentMs = Math.floor(clock.nowMs() - Math.max(this.#seen.sinceMs, this.#watchedSinceMs))
    const isOrdered = stored.order?.isForced === true
    if (!isOrdered && silentMs < (this.#settings.voterTimeoutMs ?? Infinity)) return

    await this.#claim(stored, { ...old, voters: [] })
    if (this.lead === undefined) return

    metrics.forcedTakeovers.add(1)
    log.warn('took over the gateway group without its voters; any that still run may serve another head', {
      cause: isOrdered ? 'drover switch --force' : '--voter-timeout',
      voters: old.voters.map(({ id }) => id).join(', '),
      silentMs,
      recordedBlock: old.floor.head.number,
    })
  }

  /** Starts the next term, as soon as this gateway's promise has expired. */
  async #claim({ revision, writeRecord }: StoredGroup, old: HeadRecord | undefined): Promise<void> {
    const { clock, floorAfter, begin, route } = this.#deps
    const { self } = this
    const nowMs = clock.nowMs()
    const floor = floorAfter(old?.floor)
    if (floor === undefined || nowMs < this.#campaignFromMs) return

    // If this gateway's promise is still valid, stop renewing it so that it expires.
    const endedMs = claimTerm(this.#candidate, { term: 0, voters: [], ...old, revision }, nowMs)
    if (endedMs === undefined) {
      this.#abstainUntilMs = nowMs + this.#graceMs()
      return
    }

    // Keep the voters of a coordinator that has resigned, because they have not had time to show their support.
    const oldVoters = old?.voters ?? []
    const kept = old?.holder === undefined && includes(oldVoters, self.id) ? oldVoters : []
    const record: HeadRecord = {
      term: Math.floor(this.#termMax) + 1,
      holder: self,
      voters: distinct([self, ...route.supporters(), ...kept]),
      votersStep: 0,
      isDoubted: false,
      doubters: [],
      leaseMsMax: Math.max(old?.leaseMsMax ?? 0, this.#settings.leaseDurationMs),
      members: old?.members ?? [self.id],
      floor,
    }

    // Find the point in the old term since which this gateway has been a voter. The record's `votersStep` is
    // the step of that term at which its voters last changed. A coordinator announces each head to its voters
    // first, so it has leased no head above the last one that it announced to this gateway since then (T3).
    // If the term was transferred after the record was written, each transfer has kept this gateway as a
    // voter from step 0.
    const { term } = this.#candidate.known
    let votingSince: Round | undefined
    if (old?.votersStep !== undefined && includes(old.voters, self.id)) {
      votingSince = { term, step: term === old.term ? old.votersStep : 0 }
    }

    if (!(await writeRecord(record)) || this.#hasLeft) return
    if (record.term < this.#candidate.known.term) return // a heartbeat has announced the next term meanwhile

    observeElection(this.#candidate, { ...record, revision: -1 }, clock.nowMs())
    this.#adopt(record)
    this.lead = begin(record, endedMs, { votingSince })
  }

  /** Makes this the current record, with this gateway as its coordinator. */
  #adopt(record: HeadRecord): void {
    this.record = record
    this.#termMax = record.term
    this.areVotersGone = false
    this.#deps.route.follow(this.self)
  }

  /**
   * Marks the record as doubted. If the coordinator clears the mark, this gateway repeats it only after a
   * pause, or with more support.
   */
  async #raiseDoubt({ writeRecord }: StoredGroup, record: HeadRecord): Promise<void> {
    const { clock, route } = this.#deps
    const support = 1 + route.supporters().length
    if (clock.nowMs() < this.#doubt.fromMs && support <= this.#doubt.support) return

    const others = record.doubters.filter(({ id }) => id !== this.self.id).slice(1 - DOUBTERS_MAX)
    if (await writeRecord({ ...record, isDoubted: true, doubters: [...others, { ...this.self, support }] }))
      this.#doubt = { fromMs: clock.nowMs() + route.times.recoveryMs, support }
  }
}

/**
 * Returns true if the record has a coordinator, and `term` is the recorded term or has followed it by
 * transfers alone.
 */
function isHeirOf(record: HeadRecord | undefined, term = 0): boolean {
  return record?.holder !== undefined && descendsFrom(term, record.term)
}
