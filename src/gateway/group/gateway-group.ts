/**
 * Gateway group: several gateways that serve one head (docs/internals/routing.md#gateway-groups). Each
 * gateway *binds* requests to that head, which makes it their `latest`, while it has a read lease
 * (`read-lease.ts`). One of them is elected as the coordinator for a *term* (`leader-election.ts`), and
 * issues the leases and advances the head (`coordinator-term.ts`). Rule numbers such as G7 refer to
 * `head/leases/README.md`.
 *
 * The coordinator has *authority* while every voter has *promised* not to start another term yet. It moves
 * the group to the next head in a *head switch*, whose `close` message makes each gateway stop using its
 * lease. A new coordinator learns from each gateway's *report* which heads it has leased. The *head record*
 * in the control store has the coordinator, the voters, the members and the *floor*, a lower bound for the
 * served head.
 *
 * A *feed switch* moves the group to another feed. A head's *index* is its feed position, prefixed with the
 * number of such switches. Each start of a gateway is a new *incarnation*, and its *hard state* on disk has
 * what the previous one knew of the election.
 *
 * Invariant: at any moment, all gateways that may bind a new request bind it to the same head.
 */
import { Ticker } from '#base/io/ticks.ts'
import { Fault } from '#base/lib/fault.ts'
import type { GroupStore } from './store.ts'
import type { Scope } from '#base/lib/scope.ts'
import { fallsShortOf, isNodeHead, NO_ROLLBACKS } from '#ethereum/chain/block/decided-head.ts'
import { nameOf } from '#gateway/head/leases/authority.ts'
import { nextAfter } from '#gateway/head/leases/coordinator.ts'
import {
  continues,
  feedPositionOf,
  durableIdOf,
  type GroupHead,
  type Heartbeat,
  indexOf,
  isLater,
  latest,
  mergeHeads,
  type Peer,
  switchesOf,
  type ToHolder,
  withinFeed,
} from '#gateway/head/leases/messages.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import { ChosenHead, type HeadChooser, type HeadDeps } from '#gateway/head/chosen-head.ts'
import type { HeadState, SharedHead } from '#gateway/head/head-state.ts'
import type { UsageReply, UsageReport } from '#gateway/rate-limit/group-limits.ts'
import { type HardStateFile, randomIncarnation } from './hard-state.ts'
import { LeaderElection } from './leader-election.ts'
import { Feeds } from './feeds.ts'
import type { FromCoordinator, FromGateway } from './codec.ts'
import { CoordinatorRoute } from './coordinator-route.ts'
import { CoordinatorTerm } from './coordinator-term.ts'
import { type ConnectionEvents, GroupConnections, type GroupConnectionsDeps } from './connections.ts'
import type { GroupSettings } from './options.ts'
import { ReadLease } from './read-lease.ts'
import { shortenId } from './short-id.ts'
import type { GroupStatus } from '#gateway/head/group-status.ts'
import type { Pace } from '#cluster/link/codec/link.ts'

/** The longest `--id` that is used unchanged in the group's messages. */
const NAME_CHARACTERS_MAX = 48

export interface GatewayGroupDeps extends HeadDeps, GroupConnectionsDeps {
  readonly control: GroupStore
  /**
   * Returns how often the members send their status messages. That pace is fast while a request is slow or
   * the cluster is degraded, and the group then ticks at its full rate.
   */
  readonly pace?: () => Pace
  readonly hardState?: HardStateFile | undefined
  /** Called with the coordinator's reply to `reportUsage`. */
  readonly onUsage?: (reply: UsageReply) => void
}

type MarkedHead = GroupHead & SharedHead

/**
 * A gateway's membership of its group. It runs in the main thread, takes part in leader election, and holds the
 * read lease for all workers.
 */
export class GatewayGroup implements HeadChooser {
  /** Resolves once the other gateways can connect. If they cannot, the scope fails instead. */
  readonly listening: Promise<void>

  readonly #settings: GroupSettings
  readonly #deps: GatewayGroupDeps
  readonly #current: ChosenHead<MarkedHead>
  readonly #feeds: Feeds
  readonly #connections: GroupConnections
  readonly #route: CoordinatorRoute
  readonly #lease: ReadLease
  readonly #ticker: Ticker

  /** The length of the current pause, if it is longer than a tick. */
  #pauseMs: number | undefined
  /** Undefined until this gateway listens, and so knows its address. */
  #election: LeaderElection | undefined
  /** When this gateway first became able to serve a head (`#isFit`), or Infinity until then. */
  #fitMs = Infinity
  /** When a replica last had the served head. */
  #onReplicaMs = -Infinity
  /**
   * Time without a lease. Counted in ticks, so that a gateway that was paused first gets a chance to renew.
   */
  #withoutLeaseMs = 0
  /** True if no lease has arrived for longer than it takes to replace a coordinator. */
  #isCutOff = false
  /** True if the coordinator's last head was below the one that the previous incarnation saved. */
  #isAheadOfGroup = false
  /** Under `--consistency session`, the newest head of this gateway's own replicas that is saved on disk. */
  #savedOwn: GroupHead | undefined

  #storeFailure: Fault | undefined
  #dialFailure: Fault | undefined

  /** Joins the group, and leaves it when the scope is closed. */
  constructor(given: GroupSettings, deps: GatewayGroupDeps, scope: Scope) {
    // Each incarnation gets a new id, because a restarted gateway cannot report on the leases of its previous
    // run.
    const incarnation = deps.hardState?.incarnation ?? randomIncarnation(deps.random)
    const settings = { ...given, id: `${shortenId(given.id, NAME_CHARACTERS_MAX)}/${incarnation}` }
    this.#settings = settings
    this.#deps = deps
    this.#ticker = new Ticker(deps.clock)

    this.#current = new ChosenHead(deps)
    this.#feeds = new Feeds(deps, () => this.refresh())

    this.#connections = new GroupConnections(settings, deps, this.#connectionEvents(), scope)
    this.#route = new CoordinatorRoute(settings, { clock: deps.clock, connections: this.#connections })
    this.#lease = new ReadLease({
      clock: deps.clock,
      metrics: deps.metrics,
      times: () => this.#route.times,
      send: (message) => {
        // A report's `high` is the latest head that the gateway has leased. Until this incarnation has had a
        // lease, report the head that the previous one saved instead (G7).
        if (message.kind === 'report') this.#send({ ...message, high: message.high ?? this.#restored() })
        else this.#send(message)
      },
      publish: deps.publish,
      suspended: () => this.#election?.lead?.suspended(),
    })

    const listening = Promise.withResolvers<void>()
    this.listening = listening.promise
    scope.spawn('take part in the gateway group', () => this.#run(scope, listening.resolve))
  }

  state(): HeadState {
    const own = this.#current.head?.isOwn && this.#current.head
    const group = {
      leaseDurationMs: this.#settings.leaseDurationMs,
      withoutLeaseMs: this.#withoutLeaseMs,
      isCutOff: this.#isCutOff,
      reached: this.#lease.head() ?? this.#lastKnown(),
      latest: this.#latest(),
      status: this.status(),
    }
    return own ? { head: own, group } : { head: this.#lease.head(), lease: this.#lease.shared(), group }
  }

  requestLease(arrivedMs: number): void {
    this.#lease.requestFor(arrivedMs)
  }

  served(): GroupHead | undefined {
    return this.#current.head
  }

  isReady(): boolean {
    const { head, holders } = this.#current
    return holders.length > 0 && (!this.#isCutOff || head?.isOwn === true)
  }

  take(input: FeedInput, feed = ''): void {
    this.#feeds.take(input, feed)
  }

  refresh(): void {
    const { head } = this.#current
    const feed = (head ?? this.#election?.record?.floor ?? this.#own())?.feed
    this.#feeds.follow.observe(this.#deps.nodes(feed), head)
    this.#election?.lead?.propose()

    this.#updateHead()
    this.#wakeIfNeeded()
  }

  lagMs(): number {
    return this.#feeds.follow.lagMs()
  }

  /**
   * Returns whether this gateway is the acting coordinator. True for at most one gateway of the group at any
   * moment.
   */
  hasAuthority(): boolean {
    return this.#election?.lead?.hasAuthority() === true
  }

  status(): GroupStatus {
    const record = this.#election?.record
    const { coordinator, heartbeat } = this.#route
    const hasLease = this.#lease.head() !== undefined && this.#withoutLeaseMs < this.#settings.leaseDurationMs

    return {
      name: this.#settings.group,
      coordinator: coordinator?.id ?? null,
      isCoordinator: this.hasAuthority(),
      // An election starts a whole term, and handing it to another gateway adds a fraction, which is not shown.
      term: Math.floor((this.#route.isReached() ? heartbeat : record)?.term ?? 0) || null,
      voters: record?.voters.map(({ id }) => id) ?? [],
      voterAddresses: record?.voters.map(({ id, address }) => ({ id, address })) ?? [],
      missingPromises: this.#missingPromises(),
      hasLease,
      noLeaseReason: hasLease ? null : this.#noLeaseReason(),
      isStoreReachable: this.#election?.isStoreReachable() ?? false,
      relay: this.#route.relay() ?? null,
      roundTripMs: heartbeat?.roundTripMs ?? 0,
      feed: this.#current.head?.feed ?? null,
      feeds: this.#feeds.summaries(),
    }
  }

  /** Sends the usage of API keys to the coordinator. */
  reportUsage(report: UsageReport): void {
    this.#send(report)
  }

  close(): void {
    this.#feeds.close()
  }

  /** Listens for the other gateways, ticks until the scope closes, and then leaves the group. */
  async #run(scope: Scope, onListening: () => void): Promise<void> {
    const { clock } = this.#deps
    const { tickMs, takeoverMs } = this.#route.times
    const listener = await this.#connections.listen()
    const election = this.#createElection(listener.address, scope)
    this.#election = election
    onListening()

    const pause = (): Promise<void> => {
      this.#pauseMs = this.#idleMs()
      if (this.#pauseMs) return this.#ticker.wait(this.#pauseMs, scope.signal)
      return clock.sleep(tickMs, scope.signal)
    }

    // Run the election's steps and saves in the background, one of each at a time, so that neither ticks nor
    // shutdown wait for the control store or the disk.
    let stepping: Promise<void> | undefined
    let saving: Promise<void> | undefined
    try {
      for (;;) {
        this.#tick()
        stepping ??= this.#tolerate(election.step()).then(() => {
          stepping = undefined
        })
        saving ??= this.#tolerate(election.tick()).then(() => {
          saving = undefined
        })
        await pause()
      }
    } finally {
      // Give up the lease, which sends the coordinator a `leave` message. Then keep ticking until the
      // election has handed over this gateway's role, or that has timed out.
      this.#lease.leave()
      let untilMs = clock.nowMs() + takeoverMs
      void this.#tolerate(election.leave(this.#lease.head())).then(() => {
        untilMs = -Infinity
      })
      while (clock.nowMs() < untilMs) {
        this.#route.tick(election.peers)
        election.lead?.tick()

        // Handing over needs contact with the coordinator, which may have changed meanwhile. So repeat
        // `leave` while no heartbeats arrive: other gateways relay it, and a coordinator sends its heartbeats
        // back through the gateway that delivered the sender's last message.
        if (!this.#route.isReached()) this.#lease.leave()
        await clock.sleep(tickMs)
      }

      await clock.sleep(tickMs) // allows the last message to be sent
      this.#election = undefined
      this.#connections.close()
      await listener.close()
    }
  }

  /** Returns how long to pause until the next tick, or undefined if the group must tick at its full rate. */
  #idleMs(): number | undefined {
    const isBusy = this.#deps.pace?.() === 'fast' || this.#withoutLeaseMs > this.#route.times.renewMs
    return isBusy ? undefined : this.#election?.idleMs()
  }

  /**
   * Ends the long pause of a lone gateway as soon as it is no longer idle. That pause lasts until its lease
   * is renewed (`renewMs`). In a larger group, the pauses are short enough for the heartbeats.
   */
  #wakeIfNeeded(): void {
    const { renewMs } = this.#route.times
    if (this.#pauseMs === renewMs && this.#idleMs() !== renewMs) this.#ticker.wake()
  }

  #createElection(address: string, scope: Scope): LeaderElection {
    const { control, hardState, hashAt, clock, random, log, metrics } = this.#deps
    const self = { id: this.#settings.id, address }
    const termDeps = {
      feeds: this.#feeds,
      connections: this.#connections,
      hashAt,
      clock,
      random,
      log,
      metrics,
      scope,
    }

    return new LeaderElection(this.#settings, self, {
      control,
      hardState,
      route: this.#route,
      clock,
      log,
      metrics,
      floorAfter: (floor) => this.#floorAfter(floor),
      send: (message) => this.#send(message),
      begin: (record, endedMs, { votingSince, holders, held = this.#lease.heldAt(endedMs) }) => {
        // Tell the new term what this gateway knows of the previous one, which ended at `endedMs`. `held` is the
        // head that was still leased then. `ceiling` is an upper bound for all heads that it has leased, which
        // a gateway can know only if it was a voter from the round `votingSince` until the end.
        const roundTripMs = this.#route.heartbeat?.roundTripMs ?? 0
        const ceiling = votingSince && this.#lease.ceiling(votingSince)
        this.#lease.contact(record.term)

        return new CoordinatorTerm(
          record,
          { ...this.#settings, self, endedMs, held, holders, ceiling, roundTripMs },
          termDeps,
        )
      },
    })
  }

  /** Awaits work of the election. A fault is kept for the condition `gateway/no-control-store`, and not thrown. */
  async #tolerate(work: Promise<void>): Promise<void> {
    try {
      await work
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#storeFailure = error
    }
  }

  /** Sends a message to the coordinator, together with this gateway's view of its replicas and nodes. */
  #send(message: FromGateway['message']): void {
    const from = this.#election?.self
    if (from === undefined) return

    const { follow } = this.#feeds
    const leased = this.#lease.head()
    // `isHeld` reports that the leased head is overdue, and that this gateway has a node to follow instead.
    const isHeld = leased !== undefined && follow.isPossible() && follow.isOverdue(leased)
    const ready = this.#proposal()?.position
    const feeds = this.#feeds.servable()
    const load = this.#deps.load()

    this.#route.send({ from, message, ready, feeds, load, isHeld })
  }

  #connectionEvents(): ConnectionEvents {
    return {
      fromGateway: (via, sent) => {
        this.#lease.checkClock()

        const lead = this.#election?.lead
        if (lead === undefined) this.#route.forward(via, sent)
        else lead.receive(via, sent)

        this.#wakeIfNeeded()
      },
      acceptedLost: (from) => this.#election?.lead?.step({ kind: 'lost', from }),
      fromCoordinator: (via, sent) => {
        if (sent.to === this.#settings.id) this.#receive(via, sent.message)
        else this.#connections.toAccepted(sent.to, sent)
      },
      dialledUp: () => this.#lease.request(),
      dialledLost: (id) => {
        this.#route.lost(id)
        this.#ticker.wake()
      },
      failed: (id, fault) => {
        if (id === this.#route.coordinator?.id) this.#dialFailure = fault
      },
    }
  }

  /** Handles a message that the coordinator has addressed to this gateway. */
  #receive(via: string, message: FromCoordinator['message']): void {
    if (message.kind === 'usageReply') return this.#deps.onUsage?.(message)

    const election = this.#election
    if (election === undefined) return

    switch (message.kind) {
      case 'transfer':
        void this.#tolerate(election.receiveTransfer(message))
        return
      case 'withdrawal':
        election.isReleased = true
        return
      case 'heartbeat':
        return this.#receiveHeartbeat(election, via, message)
      default:
        return this.#saveAndReceive(message)
    }
  }

  #receiveHeartbeat(election: LeaderElection, via: string, heartbeat: Heartbeat): void {
    const wasReached = this.#route.isReached() && this.#route.heartbeat?.term === heartbeat.term
    const promise = election.receive(via, heartbeat)

    // On first contact with a term, send it this gateway's report or lease request. Do so before the promise,
    // so that a new coordinator already has the report when the promise gives it authority.
    const wasAccepted = this.#route.heartbeat === heartbeat
    if (!wasReached && wasAccepted) this.#lease.contact(heartbeat.term)
    if (promise !== undefined) this.#send(promise)
    this.#dialFailure = undefined
  }

  /**
   * G7: saves the head of a lease or a `close` before the message takes effect. The old lease stays in use
   * meanwhile.
   */
  #saveAndReceive(message: ToHolder): void {
    const { durableHead } = this.#deps
    if (durableHead === undefined || message.kind === 'requestReport') return this.#receiveAsHolder(message)

    // Ignore a first lease below the head that the previous incarnation served, but still confirm a `close`.
    const head = message.kind === 'close' ? message.target : message.head
    this.#isAheadOfGroup = this.#lease.head() === undefined && this.#isBelowRestored(head)
    if (!this.#isAheadOfGroup) durableHead.save(head, () => this.#receiveAsHolder(message))
    else if (message.kind === 'close') this.#receiveAsHolder(message)
  }

  /**
   * Returns true if a head is below the one that the previous incarnation saved, which can happen if a term
   * has opened without this gateway's report. A head after a later feed switch is always accepted, because
   * the operator may have forced that switch.
   */
  #isBelowRestored(head: GroupHead): boolean {
    const restored = this.#deps.durableHead?.restored(head.feed)
    if (restored === undefined || switchesOf(head) > switchesOf(restored)) return false

    const { rollbacks = NO_ROLLBACKS } = this.#feeds.replicas(head.feed, 0)
    return (
      head.finalized.number < restored.finalized.number || fallsShortOf(withinFeed(restored), head, rollbacks)
    )
  }

  #receiveAsHolder(message: ToHolder): void {
    if (this.#lease.receive(message)) this.#withoutLeaseMs = 0
    if (message.kind !== 'lease') return

    if (this.#isCutOff) this.#updateCutOff()
    this.#updateHead()
    this.#deps.publish()
  }

  #tick(): void {
    if (this.#fitMs === Infinity && this.#isFit()) this.#fitMs = this.#deps.clock.nowMs()
    if (this.#fitMs < Infinity) this.#withoutLeaseMs += this.#route.times.tickMs

    // The `doubters` are the gateways that have recorded that they cannot reach the coordinator.
    this.#route.tick(this.#election?.peers ?? [], this.#election?.record?.doubters)
    this.#lease.tick()
    this.#election?.lead?.tick(this.#pauseMs !== undefined)

    this.#updateCutOff()
    this.#updateConditions()
    this.refresh()

    const { head } = this.#current
    this.#feeds.reportStall(head?.feed)
    this.#current.reportLoss(head !== undefined && this.hasAuthority() && this.#feeds.hasLost(head))
    const load = this.#election?.lead?.load() ?? this.#deps.load()
    this.#current.reportSource(this.#feeds.follow, this.#feeds.replicas(head?.feed ?? '', load))
    this.#reportMissingFeed(head)
    this.#deps.publish()
  }

  /** Updates the condition for a served head that no replica has had for some time, although replicas are connected. */
  #reportMissingFeed(head: GroupHead | undefined): void {
    const withoutReplicaMs = this.#deps.clock.nowMs() - Math.max(this.#onReplicaMs, this.#fitMs)
    const isMissing =
      head !== undefined &&
      !isNodeHead(head) &&
      withoutReplicaMs > this.#route.times.recoveryMs &&
      this.#feeds.summaries().some(({ replicas }) => replicas > 0)

    this.#deps.conditions.set('gateway/feed-missing', isMissing, {
      feed: head?.feed,
      block: head?.head.number,
    })
  }

  /**
   * Returns true if the group is probably just waiting for a voter to restart: most voters are in contact,
   * but the control store is down.
   *
   * A coordinator needs a promise from every voter, and can drop a silent voter only by writing to the store.
   * Without the store, one silent voter therefore stops the leases of all gateways. Callers would gain
   * nothing from trying another gateway, so this one should not declare itself cut off yet.
   */
  #awaitsRestart(): boolean {
    const election = this.#election
    if (this.#settings.consistency === 'session' || election === undefined || election.isStoreReplaced)
      return false

    // Count the recorded voters, or those of the hard state if this gateway has restarted without the store.
    const voters = new Set((election.record?.voters ?? election.peers).map(({ id }) => durableIdOf(id))).size

    const hasCoordinator = election.lead !== undefined || this.#route.isReached()
    const present = hasCoordinator
      ? voters - this.#missingPromises().length
      : 1 + this.#route.supporters().length
    return voters > 1 && 2 * present > voters && !election.isStoreReachable(this.#route.times.silenceMs)
  }

  /**
   * Decides whether this gateway is cut off from its group, which means that it has had no lease for as long
   * as the replacement of a coordinator takes. It waits longer while a voter may be restarting.
   */
  #updateCutOff(): void {
    const { takeoverMs, restartMs } = this.#route.times
    const waitedMs = this.#withoutLeaseMs
    this.#isCutOff =
      waitedMs >= takeoverMs && (this.#isCutOff || waitedMs >= restartMs || !this.#awaitsRestart())

    this.#deps.conditions.set(
      'gateway/no-lease',
      this.#isCutOff,
      this.#isCutOff ? { reason: this.#noLeaseReason() } : {},
    )
  }

  #updateConditions(): void {
    const { conditions } = this.#deps
    const { areVotersGone = false, record } = this.#election ?? {}
    const isStoreDown = this.#election?.isStoreReachable() === false

    conditions.set(
      'gateway/voters-gone',
      areVotersGone,
      areVotersGone ? { voters: describe(record?.voters) } : {},
    )
    conditions.set(
      'gateway/no-control-store',
      isStoreDown,
      isStoreDown ? { error: this.#storeFailure?.message } : {},
    )
    conditions.set('gateway/zero-length-leases', this.#lease.isZeroLength)
  }

  #missingPromises(): readonly string[] {
    const reported = this.#route.isReached() ? this.#route.heartbeat?.missing : undefined
    return this.#election?.lead?.followers.missing() ?? reported ?? []
  }

  /** Explains to an operator why this gateway has no lease. */
  #noLeaseReason(): string {
    const { coordinator } = this.#route
    const { areVotersGone, record, lead } = this.#election ?? {}
    const missing = this.#missingPromises().map(nameOf).join(', ')
    const isStoreDown = this.#election?.isStoreReachable() === false
    const andStore = isStoreDown ? ', and the control store does not respond' : ''

    if (this.#election?.isStoreReplaced)
      return 'the control store was replaced by another one: check --control, and restart this gateway'

    const remedy =
      this.#settings.voterTimeoutMs === undefined
        ? 'if they are gone for good, run drover switch --force'
        : 'this gateway takes over after --voter-timeout, once it has a replica or a node that is ready'
    if (areVotersGone)
      return `only ${describe(record?.voters)} may coordinate the group, and none of them responds: ${remedy}`

    if (coordinator === undefined && isStoreDown) return 'the control store does not respond'
    if (coordinator === undefined)
      return 'the group has no coordinator, and this gateway has neither a replica nor a node that is ready'

    const who = `the coordinator ${describe([coordinator])}`
    if (missing !== '') return `${who} has lost contact with ${missing}${andStore}`
    if (lead === undefined && !this.#route.isReached())
      return `${who} cannot be reached${this.#dialFailure ? ` (${this.#dialFailure.message})` : ''}${andStore}`
    if (record?.members.some((id) => continues(this.#settings.id, id)) !== true)
      return `${who} has not added this gateway to the group in the control store yet`
    if (this.#isAheadOfGroup)
      return 'the group is below the head that this gateway served before: let the nodes catch up, or run drover switch --force'
    return `${who} is waiting for its replicas to reach the end of the feed`
  }

  /** Returns a head that the group is known to have reached, even before the first lease. */
  #lastKnown(): GroupHead | undefined {
    const known = this.#current.head ?? this.#election?.record?.floor
    if (known !== undefined || !this.#isCutOff) return known

    // Without a lease or a head record, fall back to the head that the previous incarnation saved.
    const feeds = [...this.#feeds.summaries(), this.#deps.nodes()]
    return feeds.map(({ feed }) => this.#deps.durableHead?.restored(feed)).find(Boolean)
  }

  /**
   * Returns the last head of the previous incarnation, unless the group has left its feed. By default,
   * `floor` is that of this gateway's term if it is the coordinator, and otherwise that of the head record.
   */
  #restored(
    floor = (this.#election?.lead?.state.ledger ?? this.#election?.record)?.floor,
  ): GroupHead | undefined {
    const head = this.#deps.durableHead?.restored(floor?.feed)
    if (!head || !floor || switchesOf(head) <= switchesOf(floor)) return head

    // Renumber the head with the floor's count of feed switches, because a recreated head record counts them
    // from zero.
    return { ...head, position: indexOf(switchesOf(floor), feedPositionOf(head)) }
  }

  /** Returns the floor, raised to the last head of the previous incarnation. */
  #withRestored(floor: GroupHead): GroupHead {
    return mergeHeads(floor, [this.#restored(floor)], this.#feeds.replicas(floor.feed, 0).rollbacks)
  }

  /**
   * Returns true if this gateway has a source of heads, so that it may become the coordinator and expects a
   * lease.
   */
  #isFit(): boolean {
    const hasFeedHead = this.#feeds.summaries().some(({ head }) => head !== null)
    if (hasFeedHead || this.#first() !== undefined) return true

    // A gateway that has no head yet, but has a node to follow, is fit only if the head record still lists
    // members, as after a crash of the whole group. It can then start a term at the recorded floor, because a
    // new coordinator opens no head until it has accounted for what those members may have served.
    const hasRecordedMembers = (this.#election?.record?.members.length ?? 0) > 0
    return this.#feeds.follow.isPossible() && hasRecordedMembers
  }

  /** Returns the head with which this gateway could start the group, or undefined while it is not fit to. */
  #first(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    const feed = (floor ?? this.#own() ?? this.#deps.nodes()).feed
    return feed === undefined ? undefined : this.#feeds.first(feed, floor)
  }

  /** Updates the served head and the replicas that have it (its `holders`). */
  #updateHead(): void {
    const before = this.#current.head
    const head = this.#settings.consistency === 'session' ? this.#headOfSession() : this.#lease.head()
    if (head === undefined) return

    // With the first head, schedule a check that the chain still has the finalized block that was served
    // earlier.
    if (before === undefined) this.#current.finality.expect(this.#restored() ?? this.#election?.record?.floor)

    const holders = this.#feeds.holders(head)
    if (holders.length > 0) this.#onReplicaMs = this.#deps.clock.nowMs()
    this.#feeds.noteServed(holders)
    this.#current.set(head, holders)
    if (head !== before) this.#deps.publish()
  }

  /**
   * Picks the head under `--consistency session`. A gateway that has advanced on its own keeps its head until
   * the group catches up.
   */
  #headOfSession(): MarkedHead | undefined {
    const before = this.#current.head
    const leased = this.#lease.head()
    if (this.#isCutOff) return this.#headWithoutLease(before)

    this.#savedOwn = undefined
    const hasGroupCaughtUp = !before?.isOwn || (leased !== undefined && hasReached(leased, before))
    return hasGroupCaughtUp ? leased : before
  }

  /**
   * Picks the head of a gateway that is cut off under `--consistency session`. Such a gateway follows its own
   * replicas, but only forward, and serves each of their heads only once it has saved that head on disk.
   *
   * @param served the head that is served now, or undefined if this incarnation has not served any
   */
  #headWithoutLease(served: MarkedHead | undefined): MarkedHead | undefined {
    const { durableHead } = this.#deps
    const candidate = this.#own()
    const lowerBound = served ?? this.#servedBeforeStart(candidate)

    // Start to save the replicas' head. The callback may run at once, or after this method has returned.
    const isAdvancing = candidate !== undefined && this.#mayAdvance(lowerBound, candidate)
    if (isAdvancing)
      durableHead?.save(candidate, () => {
        this.#savedOwn = candidate
      })

    // Advance to the newest head whose save has finished. A gateway without a disk does not wait.
    const saved = durableHead ? this.#savedOwn : candidate
    if (saved !== undefined && this.#mayAdvance(lowerBound, saved)) return markAsOwn(saved)

    // Otherwise stay at the lower bound. But if nothing is served yet, wait for the save that is under way.
    if (served === undefined && isAdvancing) return undefined
    return lowerBound && markAsOwn(lowerBound)
  }

  /**
   * Returns the latest head that is known to have been served before this incarnation started: the recorded
   * floor, or the head that the previous incarnation saved. Returns undefined while the replicas have no head.
   */
  #servedBeforeStart(own: GroupHead | undefined): GroupHead | undefined {
    if (own === undefined) return undefined

    const floor = this.#election?.record?.floor
    return floor ? this.#withRestored(floor) : this.#deps.durableHead?.restored(own.feed)
  }

  /** Returns whether a gateway without a lease may move its served head from `from` to `to`. */
  #mayAdvance(from: GroupHead | undefined, to: GroupHead): boolean {
    if (from === undefined) return true

    // Reject a head whose blocks are older. It can still have a later index, after a feed switch.
    if (!hasReached(to, from)) return false
    // Reject the same head, and one with an earlier index, because served heads are ordered by index.
    if (!isLater(to, from)) return false
    // Never take back finality.
    if (to.finalized.number < from.finalized.number) return false

    // Accept a lower head or safe block only if a rollback on the feed explains it.
    return !fallsShortOf(withinFeed(from), to, this.#feeds.rollbacksAt(to))
  }

  /** Returns the latest head of the group that this gateway knows. */
  #latest(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    return floor === undefined ? this.#current.head : latest(floor, this.#lease.head())
  }

  /** Returns the head that this gateway would serve if it were standalone. */
  #own(): GroupHead | undefined {
    return this.#feeds.own(this.#latest())
  }

  /** Returns the head of `#own`, or undefined if it may not follow the leased head. */
  #proposal(): GroupHead | undefined {
    const own = this.#own()
    const leased = this.#lease.head()
    return own && leased && this.#nextAfter(leased, own) !== own ? undefined : own
  }

  /**
   * Returns the floor for a new term, or undefined if this gateway should not start one yet.
   *
   * @param recorded the floor in the head record, or undefined if there is no record
   */
  #floorAfter(recorded: GroupHead | undefined): GroupHead | undefined {
    const own = this.#own()
    const leased = this.#lease.head()

    // A gateway that has had a lease keeps the recorded floor. Without a record, it continues from that lease.
    if (leased !== undefined) return recorded ?? this.#nextAfter(leased, own)

    // The rest is for a gateway that has had no lease since it started. Its replicas may still be connecting,
    // so allow them one lease duration before it settles for another feed than the preferred one.
    const hasWaited = this.#deps.clock.nowMs() >= this.#fitMs + this.#settings.leaseDurationMs
    if (!this.#hasPreferredSource(own, recorded) && !hasWaited) return undefined

    const floor = recorded ?? this.#first()
    if (floor === undefined) return undefined

    // G7: raise the floor to the head that the previous incarnation saved, if it saved one of this feed.
    const restored = this.#deps.durableHead?.restored(floor.feed)
    if (restored === undefined) return floor
    return recorded ? this.#withRestored(recorded) : this.#nextAfter(restored, floor)
  }

  /**
   * Returns true if this gateway need not wait for more replicas before it starts a term. That is so if its
   * own head is on the preferred feed: the recorded one or, without a record, the oldest generation. A gateway
   * without such a head of its own must instead be fit, and have a node to follow.
   */
  #hasPreferredSource(own: GroupHead | undefined, recorded: GroupHead | undefined): boolean {
    if (own === undefined) return this.#feeds.follow.isPossible() && this.#fitMs < Infinity

    const preferredFeed = (recorded ?? this.#feeds.summaries()[0])?.feed
    return own.feed === preferredFeed
  }

  /** Returns `own` if it may follow `served`, and otherwise `served`. */
  #nextAfter(served: GroupHead, own: GroupHead | undefined): GroupHead {
    return nextAfter(served, own, this.#feeds.rollbacksAt(own))
  }
}

/** Lists gateways by name and address, for a message to an operator. */
function describe(gateways: readonly Peer[] = []): string {
  return gateways.map(({ id, address }) => `${nameOf(id)} at ${address}`).join(', ')
}

/** Marks a head as served without a lease. A head that is already marked is returned as it is. */
function markAsOwn(head: MarkedHead): MarkedHead {
  return head.isOwn ? head : { ...head, isOwn: true }
}

/**
 * Returns whether `head` is at or after `target`, where one of them was chosen without the coordinator. Their
 * indexes cannot decide that: a feed switch raises the index even if the new feed is behind a gateway that has
 * advanced on its own. So it compares block numbers or feed positions, whichever the two heads share.
 */
function hasReached(head: GroupHead, target: GroupHead): boolean {
  const hasReachedBlocks =
    head.head.number >= target.head.number && head.finalized.number >= target.finalized.number

  // A node head has no feed position of its own, and the positions of two feeds are unrelated.
  if (isNodeHead(head) || isNodeHead(target) || head.feed !== target.feed) return hasReachedBlocks

  // On one feed, the position decides, because a reorg can lower the block number.
  const hasReachedPosition = !isLater(withinFeed(target), withinFeed(head))
  if (switchesOf(head) === switchesOf(target)) return hasReachedPosition

  // The heads are on one feed, but a feed switch lies between them. The group switches from a feed to itself
  // when that feed has lost records and regained the blocks at earlier positions, so either test suffices.
  return hasReachedBlocks || hasReachedPosition
}
