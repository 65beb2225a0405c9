/**
 * One *term* of this gateway as the group's coordinator. It drives the coordinator state machine
 * (`head/leases/coordinator.ts`) with the heads that this gateway's replicas have, and with the messages of
 * the other gateways, its *followers*. Rule numbers such as T3 refer to `head/leases/README.md`.
 *
 * The coordinator may act only while it has *authority*, which means that every voter has promised not to
 * start another term yet. A term begins with a *takeover*, which finds a head that is no older than any that
 * earlier terms have leased. After that, the head is *open* for leases, and each *head switch* moves all
 * gateways to the next head. It starts with a `close` message, which makes them stop using their leases. A
 * *round* names the term and the step of this cycle within it.
 *
 * The *head record* in the control store has the group's members and voters, and the *floor*, a lower bound
 * for the served head. The state machine's `ledger` is its copy of the members and the floor.
 *
 * A *feed switch* moves the group to another feed, on an operator's order or in an automatic *failover*. A
 * head's *index*, which its `position` field holds, is its feed position prefixed with the number of feed
 * switches so far.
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
  /**
   * The latest head that the previous coordinator has announced to this gateway. If it is set, no earlier
   * term has leased a later one (T3).
   */
  readonly ceiling: GroupHead | undefined
}

export class CoordinatorTerm {
  /** The state machine's state. Only this class may change it. */
  readonly state: Coordinator
  readonly followers: Followers

  readonly #deps: CoordinatorTermDeps
  readonly #switcher: FeedSwitcher
  readonly #usage: GroupUsage
  readonly #ceiling: GroupHead | undefined
  readonly #record: HeadRecord

  /** The voters of the last write to the head record, and the step of this term in which they changed. */
  #written: Required<Pick<HeadRecord, 'voters' | 'votersStep'>>
  /**
   * For each gateway by id, how many calls would be in flight at a node if it served that gateway's requests.
   */
  readonly #loads = new Map<string, number>()
  /** True if another gateway reaches a node that the head should follow, and this one does not. */
  #lacksNode = false
  /** A head index that another gateway could serve but this one cannot, and since when. */
  #missed: { readonly index: number; readonly sinceMs: number } | undefined
  /** True once a gateway has sent a message of a later term than this one. */
  #isOutranked = false
  #ticks = 0
  /** When the served head is next due to be written to the control store as the floor (C10). */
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

  /** Applies one input to the state machine, and sends the resulting messages. */
  step(input: CoordinatorInput): void {
    for (const { to, message } of stepCoordinator(this.state, input, this.#deps.clock.nowMs()))
      this.followers.send(to, message)
  }

  hasAuthority(): boolean {
    return this.#deps.clock.nowMs() < this.state.authorityUntilMs
  }

  /**
   * Returns true if no head switch or write is under way, and every gateway is in the head record and
   * responds.
   */
  isSteady(): boolean {
    const { phase, ledger, gateways } = this.state
    if (phase.kind !== 'open' || this.isWriting() || !this.followers.areAllVoting()) return false
    // With several feeds, a failover may be under way, and it advances only on ticks.
    if (this.#deps.feeds.summaries().length > 1) return false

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

  /**
   * Sends the heartbeats that are due, and advances the state machine's timeouts.
   *
   * @param isSlow true after a pause of more than one tick
   */
  tick(isSlow = false): void {
    const { tickMs, heartbeatMs, closeTimeoutMs } = this.followers.times
    this.#ticks = isSlow ? 0 : this.#ticks + 1
    if (this.#ticks % Math.round(heartbeatMs / tickMs) === 0) this.followers.sendHeartbeats()

    this.#usage.sweep()
    for (const from of this.followers.silent()) this.step({ kind: 'lost', from })

    // Allow one more tick for a reply to `close`, because the first tick may follow that message at once.
    this.step({ kind: 'tick', timeoutTicks: Math.round(closeTimeoutMs / tickMs) + 1 })
  }

  /** Handles a message that arrived on the connection from the gateway `via`. */
  receive(via: string, sent: FromGateway): void {
    const { message, ready = -1, feeds } = sent
    const from = sent.from.id
    if (message.kind === 'usage') return this.#addUsage(via, from, message)

    this.followers.receive(via, sent)
    if (message.kind === 'promise' || message.kind === 'withdrawal') return this.#updateAuthority()

    // `ready` is the index of the latest head that the sender could serve. Note when this gateway falls
    // behind it (see `isFit`).
    if (ready > this.#ownIndex()) this.#missed ??= { index: ready, sinceMs: this.#deps.clock.nowMs() }

    // Resign if the sender knows a later term, because it will ignore this one. That happens when the head
    // record is lost and term numbers restart.
    if (message.kind !== 'leave' && message.round.term > this.state.round.term) this.#isOutranked = true

    this.step({ kind: 'message', from, message })
    this.#switcher.recordFeeds(from, feeds)
    this.#loads.set(from, sent.load ?? 0)

    // `isHeld` means that the sender finds the served head overdue, and has a node to follow instead. Let
    // another gateway coordinate (see `isFit`) if this one reaches no node with a later block. The exception
    // is a *veto*, a master's report that such a node's chain has an invalid block, because that chain must
    // not be followed.
    const { follow } = this.#deps.feeds
    const isCurrent = message.kind === 'request' && compareRounds(message.round, this.state.round) === 0
    if (sent.isHeld && isCurrent && this.state.phase.kind === 'open') {
      const { served } = this.state.phase
      this.#lacksNode = !follow.hasVeto(served) && !follow.hasLater(served)
    }
  }

  /**
   * Returns what the head record must contain, including pending changes. Call it when the control store has just
   * answered.
   *
   * @param graceMs how long to wait before removing the silent voters, if they are the majority
   * @param isCompacted false if the store keeps its old revisions, so that regular writes would fill it
   */
  prepareWrite(
    graceMs: number,
    isCompacted: boolean,
  ): Pick<HeadRecord, 'members' | 'floor' | 'voters' | 'votersStep'> {
    const { state, followers } = this
    followers.chooseVoters(graceMs)
    this.#updateAuthority()

    // Record the step in which the voters change (C8). `writing` is a new list of voters that the control
    // store has not confirmed yet.
    const { writing, voters } = followers.authority
    const haveVotersChanged =
      writing !== undefined || JSON.stringify(voters) !== JSON.stringify(this.#written.voters)
    if (haveVotersChanged) this.#written = { voters: writing ?? voters, votersStep: state.round.step }

    // Tell the state machine that the store has been read. It then sets `state.writing` if the members or the
    // floor must be written.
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

  /** Returns true while a change of the members, the floor or the voters awaits the control store's confirmation. */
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

  /**
   * Returns true if most gateways are on *probation*, which they enter by repeatedly replying to `close` too
   * late (C7). That points to a problem with this gateway's own network.
   */
  isSlowForMost(): boolean {
    const nowMs = this.#deps.clock.nowMs()
    const gateways = [...this.state.gateways.values()]
    const onProbation = gateways.filter(({ shortUntilMs }) => nowMs < shortUntilMs)
    return 2 * onProbation.length > gateways.length
  }

  /**
   * Proposes the newest head to the state machine. Call it whenever a feed may have a new head.
   *
   * During a takeover, it proposes an upper bound for the heads of earlier terms (marked with `isEnd`), or
   * the head of this gateway's replicas while no bound is known. Afterwards it proposes the served head's
   * successor.
   */
  propose(): void {
    const { phase, ready, end } = this.state
    const bound = phase.kind === 'takeover' ? this.#upperBound() : undefined
    const head = phase.kind === 'takeover' ? (bound ?? this.#own()) : this.#next(phase.served)
    if (head === undefined || this.#switcher.isPausingHead()) return

    // Do not repeat a proposal. The state machine keeps the last bound in `end`, and any other head in `ready`.
    const isEnd = bound !== undefined
    const lastProposed = isEnd ? end : ready
    if (lastProposed === undefined || !sameHead(head, lastProposed))
      this.step({ kind: 'ready', head, isEnd, rollbacks: this.#deps.feeds.rollbacksAt(head) })
  }

  /** Returns how many calls would be in flight at a node if it served the whole group's requests. */
  load(): number {
    let sum = 0
    for (const [id, load] of this.#loads) {
      if (this.state.gateways.has(id)) sum += load
      else this.#loads.delete(id)
    }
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
   * Returns false if another gateway should take over, because this one would stall the head for the whole
   * group. That is so if another gateway knows a later term, reaches a feed or a node that should be served
   * and that this one lacks, or has had a later head for `recoveryMs`.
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

  /** Ends the term, and disconnects the followers so that they look for the next coordinator. */
  end(): void {
    const { log, metrics, connections } = this.#deps
    log.info('stepped down as coordinator of the gateway group', { term: Math.floor(this.state.round.term) })
    metrics.isCoordinator.set(0)
    connections.closeAccepted()
  }

  /** Records a gateway's usage of API keys, and replies through the gateway that delivered the report. */
  #addUsage(via: string, from: string, report: UsageReport): void {
    const message = this.#usage.receive(from, report)
    if (message !== undefined) this.#deps.connections.toAccepted(via, { to: from, message })
  }

  /** Passes the current voters and the expiry of their promises to the state machine. */
  #updateAuthority(): void {
    const { authority } = this.followers
    const voters = promisersOf(authority).map(({ id }) => id)
    this.step({ kind: 'authority', untilMs: authorityUntilMs(authority), voters })
  }

  /** Returns the head to propose after `served`. It does not move to a node if another feed is about to take over. */
  #next(served: GroupHead): GroupHead {
    const base = raiseTo(served, this.state.ledger.floor)
    const next = this.#deps.feeds.next(base, this.load())

    const leavesFeed = isNodeHead(next) && !isNodeHead(base)
    return leavesFeed && this.#switcher.isFailingOver() ? base : next
  }

  /** T3: returns a head that no earlier term can have passed, if one is known. */
  #upperBound(): GroupHead | undefined {
    const { feeds, clock } = this.#deps
    const { ledger, inheritedUntilMs } = this.state

    // The first choice is the *ceiling*, the last head that the previous coordinator announced to this
    // gateway. It is better than the end of the feed, because replicas can stay behind that end for long, for
    // example while they delay a reorg to a lower head. Raise the ceiling to the floor, which is later if the
    // previous term began a feed switch.
    const ceiling = this.#ceiling && raiseTo(this.#ceiling, ledger.floor)
    const isServable = ceiling && (feeds.holders(ceiling).length > 0 || feeds.follow.isPossible())
    const known = lastKnown(this.state)

    // If the ceiling came from a node, raise it to the latest head that is known to have been served.
    // Otherwise use it only if a replica has it or a node may stand in, and prefer the head of this gateway's
    // replicas if that may follow it.
    if (ceiling && isNodeHead(ceiling)) return raiseTo(ceiling, known)
    if (ceiling && isServable) return nextAfter(ceiling, this.#own(), feeds.rollbacksAt(this.#own()))

    // Otherwise let `feeds.first` derive a bound from the end of the feed and the nodes' heads. Wait with
    // that until the leases of earlier terms are about to expire (`inheritedUntilMs`), because until then
    // this gateway may lack a master's status that the previous coordinator has already acted on.
    if (clock.nowMs() < inheritedUntilMs - this.followers.times.heartbeatMs) return undefined
    return feeds.first(known.feed, known)
  }

  /** Returns the head that this gateway's replicas have on the floor's feed. */
  #own(): GroupHead | undefined {
    const { floor } = this.state.ledger
    return this.#deps.feeds.ready(floor.feed, switchesOf(floor))
  }

  /**
   * Returns the higher of two head indexes: that of the served head, and that of the head which this
   * gateway's replicas have, or else of the last proposed one. Returns -1 if neither exists.
   */
  #ownIndex(): number {
    const { phase, ready } = this.state
    return Math.max(
      phase.kind === 'takeover' ? -1 : phase.served.position,
      (this.#own() ?? ready)?.position ?? -1,
    )
  }
}
