/**
 * One term of this gateway as the group's coordinator. It drives the coordinator state machine
 * (`head/leases/coordinator.ts`) with the heads that this gateway's replicas have, and with the authority that its
 * followers' promises confer.
 */
import type { SwitchOrder } from './store.ts'
import {
  type Coordinator,
  type CoordinatorInput,
  createCoordinator,
  type Handover,
  lastKnown,
  ledgerToTransfer,
  nextAfter,
  stepCoordinator,
} from '#gateway/head/leases/coordinator.ts'
import { isNodeHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import {
  authorityUntilMs,
  confirmVoters,
  possibleVoters,
  promisersOf,
} from '#gateway/head/leases/authority.ts'
import { compareRounds, type GroupHead, raiseTo, switchesOf } from '#gateway/head/leases/messages.ts'
import { GroupUsage, type UsageReport } from '#gateway/rate-limit/group-limits.ts'
import type { FromGateway, HeadRecord, Transfer } from './codec.ts'
import { Followers, type FollowersDeps, type FollowersSettings } from './followers.ts'
import type { GroupSettings } from './options.ts'
import { FeedSwitcher, type FeedSwitcherDeps } from './feed-switcher.ts'

export type CoordinatorTermDeps = FeedSwitcherDeps & FollowersDeps

export interface CoordinatorTermSettings extends GroupSettings, FollowersSettings, Handover {
  /** No earlier term has leased a later head (T3). */
  readonly ceiling: GroupHead | undefined
}

export class CoordinatorTerm {
  /** Read-only outside this class. */
  readonly state: Coordinator
  readonly followers: Followers
  readonly #deps: CoordinatorTermDeps
  readonly #switcher: FeedSwitcher
  readonly #usage: GroupUsage
  readonly #ceiling: GroupHead | undefined
  readonly #record: HeadRecord
  /** The voters of the last write, and the step in which they changed. */
  #written: Required<Pick<HeadRecord, 'voters' | 'votersStep'>>
  readonly #loads = new Map<string, number>()
  /** True if another gateway reaches a node that the head should follow, and this one does not. */
  #lacksNode = false
  /** A head index that another gateway could serve but this one cannot, and since when. */
  #missed: { readonly index: number; readonly sinceMs: number } | undefined
  #isOutranked = false
  #ticks = 0
  #floorDueMs = -Infinity

  constructor(term: HeadRecord, settings: CoordinatorTermSettings, deps: CoordinatorTermDeps) {
    this.state = createCoordinator(term, settings.leaseDurationMs, { ...settings, nowMs: deps.clock.nowMs() })
    this.followers = new Followers(term, settings, deps)
    this.#deps = deps
    this.#record = term
    this.#written = { voters: term.voters, votersStep: 0 }
    this.#usage = new GroupUsage(settings.self.id, deps.clock)
    this.#ceiling = settings.ceiling
    this.#switcher = new FeedSwitcher(this.state, settings, deps)
    deps.feeds.readEndsAgain()
    deps.log.info('became coordinator of the gateway group', { term: Math.floor(term.term) })
    deps.metrics.isCoordinator.set(1)
    this.#updateAuthority()
    this.followers.sendHeartbeats()
  }

  step(input: CoordinatorInput): void {
    for (const { to, message } of stepCoordinator(this.state, input, this.#deps.clock.nowMs()))
      this.followers.send(to, message)
  }

  hasAuthority(): boolean {
    return this.#deps.clock.nowMs() < this.state.authorityUntilMs
  }

  /** Returns true if no head switch or write is under way, and every gateway is recorded and responds. */
  isSteady(): boolean {
    const { phase, ledger, gateways } = this.state
    if (phase.kind !== 'open' || this.isWriting() || !this.followers.areAllVoting()) return false
    if (this.#deps.feeds.summaries().length > 1) return false // a failover advances with each tick
    return gateways.size === ledger.members.length && ledger.members.every((id) => gateways.has(id))
  }

  /** Returns true if the control store has the served head, or is not due to get it yet. */
  isFloorCurrent(): boolean {
    const { phase, ledger } = this.state
    return (
      phase.kind === 'open' &&
      (sameHead(phase.served, ledger.floor) || this.#deps.clock.nowMs() < this.#floorDueMs)
    )
  }

  /** @param isSlow true after a pause of more than one tick */
  tick(isSlow = false): void {
    const { tickMs, heartbeatMs, closeTimeoutMs } = this.followers.times
    this.#ticks = isSlow ? 0 : this.#ticks + 1
    if (this.#ticks % Math.round(heartbeatMs / tickMs) === 0) this.followers.sendHeartbeats()
    this.#usage.sweep()
    for (const from of this.followers.silent()) this.step({ kind: 'lost', from })
    // The first tick may follow the `close` at once.
    this.step({ kind: 'tick', timeoutTicks: Math.round(closeTimeoutMs / tickMs) + 1 })
  }

  /** Handles a message that arrived on the connection from the gateway `via`. */
  receive(via: string, sent: FromGateway): void {
    const { message, ready = -1, feeds } = sent
    const from = sent.from.id
    if (message.kind === 'usage') return this.#addUsage(via, from, message)
    this.followers.receive(via, sent)
    if (message.kind === 'promise' || message.kind === 'withdrawal') return this.#updateAuthority()
    if (ready > this.#ownIndex()) this.#missed ??= { index: ready, sinceMs: this.#deps.clock.nowMs() }
    // If the head record is lost, term numbers restart, and gateways ignore terms below their own.
    if (message.kind !== 'leave' && message.round.term > this.state.round.term) this.#isOutranked = true
    this.step({ kind: 'message', from, message })
    this.#switcher.recordFeeds(from, feeds)
    this.#loads.set(from, sent.load ?? 0)
    const { follow } = this.#deps.feeds
    const isCurrent = message.kind === 'request' && compareRounds(message.round, this.state.round) === 0
    if (sent.isHeld && isCurrent && this.state.phase.kind === 'open')
      this.#lacksNode = !follow.hasVeto(this.state.phase.served) && !follow.hasLater(this.state.phase.served)
  }

  /**
   * Returns what the head record must contain, including pending changes. Call it when the control store has just
   * answered.
   *
   * @param graceMs see `Followers.chooseVoters`
   * @param isCompacted false if the store keeps its old revisions, so that regular writes would fill it
   */
  prepareWrite(
    graceMs: number,
    isCompacted: boolean,
  ): Pick<HeadRecord, 'members' | 'floor' | 'voters' | 'votersStep'> {
    const { state, followers } = this
    followers.chooseVoters(graceMs)
    this.#updateAuthority()
    const { writing, voters } = followers.authority
    if (writing !== undefined || JSON.stringify(voters) !== JSON.stringify(this.#written.voters))
      this.#written = { voters: writing ?? voters, votersStep: state.round.step }
    const nowMs = this.#deps.clock.nowMs()
    this.step({ kind: 'read', isFloorDue: isCompacted && nowMs >= this.#floorDueMs })
    if (state.writing !== undefined) this.#floorDueMs = nowMs + state.leaseDurationMs
    return { ...(state.writing ?? state.ledger), ...this.#written }
  }

  /** Returns what a successor needs to take over without the control store, if that is possible now (A9). */
  transferable(): Transfer | undefined {
    const ledger = ledgerToTransfer(this.state)
    const record = { ...this.#record, ...ledger, voters: possibleVoters(this.followers.authority) }
    return ledger && { kind: 'transfer', record, leaseDurationMs: this.state.leaseDurationMs }
  }

  isWriting(): boolean {
    return this.state.writing !== undefined || this.followers.authority.writing !== undefined
  }

  /** Applies the changes of `prepareWrite`, after the control store has confirmed them. */
  confirmWrite(): void {
    confirmVoters(this.followers.authority)
    this.#updateAuthority()
    this.step({ kind: 'recorded' })
  }

  /** Gives up authority until new promises arrive, after this machine may have been suspended. */
  suspended(): void {
    this.followers.forgetPromises()
    this.#updateAuthority()
  }

  /** Returns true if most gateways keep missing head switches (C7), which points to this gateway's own network. */
  isSlowForMost(): boolean {
    const nowMs = this.#deps.clock.nowMs()
    const gateways = [...this.state.gateways.values()]
    return 2 * gateways.filter(({ shortUntilMs }) => nowMs < shortUntilMs).length > gateways.length
  }

  /** Proposes the newest head to the state machine. Call it whenever a feed may have a new head. */
  propose(): void {
    const { phase, ready, end } = this.state
    const bound = phase.kind === 'takeover' ? this.#upperBound() : undefined
    const head = phase.kind === 'takeover' ? (bound ?? this.#own()) : this.#next(phase.served)
    if (head === undefined || this.#switcher.isPausingHead()) return
    const isEnd = bound !== undefined
    const proposed = isEnd ? end : ready
    if (proposed === undefined || !sameHead(head, proposed))
      this.step({ kind: 'ready', head, isEnd, rollbacks: this.#deps.feeds.rollbacksAt(head) })
  }

  /** Returns the load of the whole group. */
  load(): number {
    let sum = 0
    for (const [id, load] of this.#loads)
      if (this.state.gateways.has(id)) sum += load
      else this.#loads.delete(id)
    return sum
  }

  /**
   * Advances a feed switch or a failover.
   *
   * @returns the new response to the operator's order, if there is one
   */
  stepFeedSwitch(order: SwitchOrder | undefined): string | undefined {
    return this.#switcher.step(order, (input) => this.step(input))
  }

  /**
   * Returns false if another gateway should take over: a coordinator that is cut off from the replicas stalls
   * the head for the whole group.
   */
  isFit(): boolean {
    if (this.#missed !== undefined && this.#missed.index <= this.#ownIndex()) this.#missed = undefined
    const behindMs = this.#deps.clock.nowMs() - (this.#missed?.sinceMs ?? Infinity)
    return (
      !this.#isOutranked &&
      !this.#switcher.lacksFeed &&
      !this.#lacksNode &&
      behindMs < this.followers.times.recoveryMs
    )
  }

  end(): void {
    const { log, metrics, connections } = this.#deps
    log.info('stepped down as coordinator of the gateway group', { term: Math.floor(this.state.round.term) })
    metrics.isCoordinator.set(0)
    connections.closeAccepted()
  }

  #addUsage(via: string, from: string, report: UsageReport): void {
    const message = this.#usage.receive(from, report)
    if (message !== undefined) this.#deps.connections.toAccepted(via, { to: from, message })
  }

  #updateAuthority(): void {
    const { authority } = this.followers
    const voters = promisersOf(authority).map(({ id }) => id)
    this.step({ kind: 'authority', untilMs: authorityUntilMs(authority), voters })
  }

  #next(served: GroupHead): GroupHead {
    const base = raiseTo(served, this.state.ledger.floor)
    const next = this.#deps.feeds.next(base, this.load())
    return isNodeHead(next) && !isNodeHead(base) && this.#switcher.isFailingOver() ? base : next
  }

  /** T3: returns a head that no earlier term can have passed, if one is known. */
  #upperBound(): GroupHead | undefined {
    const { feeds, clock } = this.#deps
    const { ledger, inheritedUntilMs } = this.state
    // Replicas can stay behind the end of the feed for long, for example while they hold back a lower head.
    // The floor is above the ceiling if the previous term began a feed switch.
    const ceiling = this.#ceiling && raiseTo(this.#ceiling, ledger.floor)
    const isServable = ceiling && (feeds.holders(ceiling).length > 0 || feeds.follow.isPossible())
    const known = lastKnown(this.state)
    if (ceiling && isNodeHead(ceiling)) return raiseTo(ceiling, known)
    if (ceiling && isServable) return nextAfter(ceiling, this.#own(), feeds.rollbacksAt(this.#own()))
    // A master's status may have reached the previous coordinator first.
    if (clock.nowMs() < inheritedUntilMs - this.followers.times.heartbeatMs) return undefined
    return feeds.first(known.feed, known)
  }

  #own(): GroupHead | undefined {
    const { floor } = this.state.ledger
    return this.#deps.feeds.ready(floor.feed, switchesOf(floor))
  }

  #ownIndex(): number {
    const { phase, ready } = this.state
    return Math.max(
      phase.kind === 'takeover' ? -1 : phase.served.position,
      (this.#own() ?? ready)?.position ?? -1,
    )
  }
}
