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
import { replicasHead } from '#gateway/head/machine/served-head.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import { Ticker } from '#base/io/ticks.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { Fault } from '#base/lib/fault.ts'
import type { GroupStore } from './store.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  type DecidedHead,
  fallsShortOf,
  isNodeHead,
  NO_ROLLBACKS,
} from '#ethereum/chain/block/decided-head.ts'
import { nameOf } from '#gateway/head/leases/authority.ts'
import { nextAfter } from '#gateway/head/leases/coordinator.ts'
import { objectionByNumbers } from '#gateway/head/leases/succession.ts'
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
import { bindTo, type Head, type HeadDeps, CurrentHead } from '#gateway/head/head.ts'
import { createWaitQueue, type WaitQueue } from '#gateway/head/waits.ts'
import { type GroupLimits, REPORT_INTERVAL_MS } from '#gateway/rate-limit/group-limits.ts'
import { type HardStateFile, randomIncarnation } from './hard-state.ts'
import { LeaderElection } from './leader-election.ts'
import { type FeedSummary, Feeds } from './feeds.ts'
import type { FromCoordinator, FromGateway } from './codec.ts'
import { CoordinatorRoute } from './coordinator-route.ts'
import { CoordinatorTerm } from './coordinator-term.ts'
import { type ConnectionEvents, GroupConnections, type GroupConnectionsDeps } from './connections.ts'
import type { GroupSettings } from './options.ts'
import { createLocalHead } from '#gateway/head/local-head.ts'
import { ReadLease } from './read-lease.ts'
import { shortenId } from './short-id.ts'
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
}

/** The state of a gateway group, as one gateway reports it in `/status`. */
export interface GroupStatus {
  readonly name: string
  /** The coordinator's `--id` and incarnation id. */
  readonly coordinator: string | null
  readonly isCoordinator: boolean
  readonly term: number | null
  /** The gateways whose promises the coordinator needs, and which may replace it. Named like `coordinator`. */
  readonly voters: readonly string[]
  readonly voterAddresses: readonly { readonly id: string; readonly address: string }[]
  /** The voters whose promise the coordinator lacks. While there are any, it issues no leases. */
  readonly missingPromises: readonly string[]
  /** True if this gateway has obtained a read lease within the last lease duration. */
  readonly hasLease: boolean
  readonly noLeaseReason: string | null
  /**
   * False if the control store does not respond. If no gateway reaches it, the group serves only while all
   * voters stay connected.
   */
  readonly isStoreReachable: boolean
  /** The gateway through which this one reaches the coordinator. */
  readonly relay: string | null
  /** The longest round trip between the coordinator and another gateway, which the group's timers follow. */
  readonly roundTripMs: number
  /** The feed of the served head. */
  readonly feed: string | null
  readonly feeds: readonly FeedSummary[]
}

/**
 * `isOwn` marks a head that the gateway has taken from its own replicas while it has no lease, as
 * `--consistency session` allows.
 */
type MarkedHead = GroupHead & { readonly isOwn?: true }

/**
 * Implements `Head` for a member of a gateway group: takes part in leader election, holds a read lease, and
 * binds requests to the leased head.
 */
export class GatewayGroup implements Head {
  readonly wait: WaitQueue['wait']
  readonly watch: WaitQueue['watch']
  /** Resolves once the other gateways can connect. If they cannot, the scope fails instead. */
  readonly listening: Promise<void>
  readonly local: ReturnType<typeof createLocalHead<GroupHead>>

  readonly #settings: GroupSettings
  readonly #deps: GatewayGroupDeps
  readonly #waits: WaitQueue
  readonly #current: CurrentHead<MarkedHead>
  readonly #feeds: Feeds
  readonly #connections: GroupConnections
  readonly #route: CoordinatorRoute
  readonly #lease: ReadLease
  readonly #ticker: Ticker

  /** The length of the current pause, if it is longer than a tick. */
  #pauseMs: number | undefined
  /** Undefined until this gateway listens, and so knows its address. */
  #election: LeaderElection | undefined
  /** When this gateway could first have served a head, or Infinity if it never could. */
  #fitMs = Infinity
  /** When a replica last had the served head. */
  #heldMs = -Infinity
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

  #limits: GroupLimits | undefined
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

    this.#waits = createWaitQueue(deps.clock, (untilMs) => this.#graceMs(untilMs))
    this.wait = this.#waits.wait
    this.watch = this.#waits.watch

    this.#current = new CurrentHead(deps)
    this.#feeds = new Feeds(deps, () => this.refresh())
    this.local = createLocalHead(
      () => this.#localHead(),
      (head) => this.#feeds.holders(head),
      deps.clock,
    )

    this.#connections = new GroupConnections(settings, deps, this.#connectionEvents(), scope)
    this.#route = new CoordinatorRoute(settings, { clock: deps.clock, connections: this.#connections })
    this.#lease = new ReadLease({
      clock: deps.clock,
      metrics: deps.metrics,
      times: () => this.#route.times,
      send: (message) => {
        // G7: until this incarnation has had a lease, report the head that the previous one saved.
        if (message.kind === 'report') this.#send({ ...message, high: message.high ?? this.#restored() })
        else this.#send(message)
      },
      suspended: () => this.#election?.lead?.suspended(),
    })

    const listening = Promise.withResolvers<void>()
    this.listening = listening.promise
    scope.spawn('take part in the gateway group', () => this.#run(scope, listening.resolve))
  }

  bind(arrivedMs: number, minBlock: number, burst?: Burst): DecidedHead | undefined {
    const { head } = this.#current
    return bindTo(head?.isOwn ? head : this.#lease.bind(arrivedMs), minBlock, burst)
  }

  served(): GroupHead | undefined {
    return this.#current.head
  }

  /**
   * Returns a head that the group is known to have reached, even before the first lease. The replicas' head
   * is no substitute, because the group may have stalled below their finalized block.
   */
  lastKnown(): GroupHead | undefined {
    const known = this.#current.head ?? this.#election?.record?.floor
    if (known !== undefined || !this.#isCutOff) return known

    // Without a lease or a head record, fall back to the head that the previous incarnation saved.
    const feeds = [...this.#feeds.summaries(), this.#deps.nodes()]
    return feeds.map(({ feed }) => this.#deps.durableHead?.restored(feed)).find(Boolean)
  }

  holders(): readonly string[] {
    return this.#current.holders
  }

  get outages(): Head['outages'] {
    return this.#current.outages
  }

  isSwitching(endedMs: number): boolean {
    return this.#graceMs(endedMs) > 0
  }

  withoutLeaseMs(): number {
    return this.#withoutLeaseMs
  }

  isReady(): boolean {
    const { head, holders } = this.#current
    if (head === undefined || (this.#isCutOff && !head.isOwn)) return false

    // Stay ready for one lease duration while replicas have some other head, because a lease may arrive just
    // before the statuses of the replicas that have its head.
    const own = this.#own()
    const isNew = this.#deps.clock.nowMs() < this.#heldMs + this.#settings.leaseDurationMs
    return holders.length > 0 || (isNew && own !== undefined && this.#feeds.holders(own).length > 0)
  }

  take(input: FeedInput, feed = ''): void {
    this.#feeds.take(input, feed)
  }

  refresh(): void {
    const { head } = this.#current
    const feed = (head ?? this.#election?.record?.floor ?? this.#own())?.feed
    this.#feeds.follow.observe(this.#deps.nodes(feed), head)
    this.#election?.lead?.propose()

    if (this.#updateHead()) this.#waits.wake()
    this.local.changed()
    this.#wakeIfNeeded()
  }

  lagMs(): number {
    return this.#feeds.follow.lagMs()
  }

  takeMove(move: HeadMove, feed: string): void {
    this.#feeds.keepMove(move, feed)
    if (this.#current.head?.feed === feed) this.#learn(move, this.#current.head)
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

  /** Starts to report the usage of API keys to the coordinator, until the scope closes. */
  shareLimits(limits: GroupLimits, scope: Scope): void {
    this.#limits = limits
    scope.spawn('report the usage of API keys', async (signal) => {
      for (;;) {
        this.#send(limits.report())
        await this.#deps.clock.sleep(REPORT_INTERVAL_MS, signal)
      }
    })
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
      // Leave the group, and keep ticking until that is done or has timed out.
      this.#lease.leave()
      let untilMs = clock.nowMs() + takeoverMs
      void this.#tolerate(election.leave(this.#lease.head())).then(() => {
        untilMs = -Infinity
      })
      while (clock.nowMs() < untilMs) {
        this.#route.tick(election.peers)
        election.lead?.tick()

        // Repeat the message while no coordinator is reached, so that a peer relays a new coordinator's heartbeats.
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
   * Ends the long pause of a lone gateway as soon as it is no longer idle. In a larger group, the pauses are
   * short enough for the heartbeats.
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
    if (message.kind === 'usageReply') return this.#limits?.receive(message)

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

    // Send the report before the promise, so that a new coordinator has it when it gains authority.
    if (!wasReached && this.#route.heartbeat === heartbeat) this.#lease.contact(heartbeat.term)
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
    this.#waits.wake()
  }

  #tick(): void {
    if (this.#fitMs === Infinity && this.#isFit()) this.#fitMs = this.#deps.clock.nowMs()
    if (this.#fitMs < Infinity) this.#withoutLeaseMs += this.#route.times.tickMs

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
  }

  /** Updates the condition for a served head that no replica has had for some time, although replicas are connected. */
  #reportMissingFeed(head: GroupHead | undefined): void {
    const unheldMs = this.#deps.clock.nowMs() - Math.max(this.#heldMs, this.#fitMs)
    const isMissing =
      head !== undefined &&
      !isNodeHead(head) &&
      unheldMs > this.#route.times.recoveryMs &&
      this.#feeds.summaries().some(({ replicas }) => replicas > 0)

    this.#deps.conditions.set('gateway/feed-missing', isMissing, {
      feed: head?.feed,
      block: head?.head.number,
    })
  }

  /**
   * Returns true if most voters are in contact, but the control store is down. No other gateway can serve until the
   * missing voter is back, so a caller is better off waiting here.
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

  /**
   * Returns the head at which this gateway can read old blocks without a lease (`local-head.ts`). It is the
   * head of its own replicas if that is later than the last leased one, because replicas soon prune the state
   * of an old head.
   */
  #localHead(): GroupHead | undefined {
    const last = this.#lease.head() ?? this.lastKnown()
    const own = this.#own()
    if (last === undefined) return undefined

    if (own === undefined) {
      if (!isNodeHead(last)) return last
      return this.#feeds.ready(last.feed, switchesOf(last), replicasHead) ?? last
    }

    if (isNodeHead(last)) return own
    return isLater(own, last) && own.finalized.number >= last.finalized.number ? own : last
  }

  /** Returns the last head of the previous incarnation, unless the group has left its feed. */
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

  /** Returns true if this gateway could serve a head. */
  #isFit(): boolean {
    if (this.#feeds.summaries().some(({ head }) => head !== null) || this.#first() !== undefined) return true

    // If the head record still lists members, as after a crash of the whole group, an available node is
    // enough. The new coordinator then waits for a first head itself.
    return this.#feeds.follow.isPossible() && (this.#election?.record?.members.length ?? 0) > 0
  }

  /** Returns the head with which this gateway could start the group, or undefined while it is not fit to. */
  #first(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    const feed = (floor ?? this.#own() ?? this.#deps.nodes()).feed
    return feed === undefined ? undefined : this.#feeds.first(feed, floor)
  }

  /**
   * Updates the served head and the replicas that have it (its `holders`), and returns whether either has
   * changed.
   */
  #updateHead(): boolean {
    const before = this.#current.head
    const head = this.#settings.consistency === 'session' ? this.#headOfSession() : this.#lease.head()
    if (head === undefined) return false

    if (before === undefined) this.#current.finality.expect(this.#restored() ?? this.#election?.record?.floor)

    // At the start and after a feed switch, pass on the head moves that were buffered for this feed.
    if (before === undefined || switchesOf(before) !== switchesOf(head))
      for (const move of this.#feeds.moves(head.feed)) this.#learn(move, head)

    const holders = this.#feeds.holders(head)
    if (holders.length > 0) this.#heldMs = this.#deps.clock.nowMs()
    this.#feeds.noteServed(holders)
    return this.#current.set(head, holders)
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

  /** Picks the head of a gateway that is cut off under `--consistency session`. It follows its own replicas forward. */
  #headWithoutLease(before: MarkedHead | undefined): MarkedHead | undefined {
    const { durableHead } = this.#deps
    const own = this.#own()

    // The head must not move below the one that was served last, even by the previous incarnation.
    const floor = own && this.#election?.record?.floor
    const last = before ?? (floor ? this.#withRestored(floor) : durableHead?.restored(own?.feed))
    const mayFollow = (next: GroupHead): boolean =>
      last === undefined ||
      (hasReached(next, last) &&
        isLater(next, last) &&
        next.finalized.number >= last.finalized.number &&
        !fallsShortOf(withinFeed(last), next, this.#feeds.rollbacksAt(next)))

    // Serve the replicas' head only once it is on disk.
    const isMoving = own !== undefined && mayFollow(own)
    if (isMoving)
      durableHead?.save(own, () => {
        this.#savedOwn = own
      })
    const next = durableHead ? this.#savedOwn : own

    let head: MarkedHead | undefined = isMoving ? before : last
    if (next && mayFollow(next)) head = next
    return head === undefined || head.isOwn ? head : { ...head, isOwn: true }
  }

  /** Returns the head that this gateway would serve if it were standalone. */
  #own(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    const known = floor === undefined ? this.#current.head : latest(floor, this.#lease.head())
    if (known !== undefined) return this.#feeds.ready(known.feed, switchesOf(known))

    // No feed has been served yet, so take the oldest generation that has a head.
    const first = this.#feeds.summaries().find(({ head }) => head !== null)
    return first && this.#feeds.ready(first.feed, 0)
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
   * The result is the recorded `floor` or, without a record, this gateway's own head. A gateway that has not
   * had a lease yet raises it to the head that its previous incarnation saved. Such a gateway also first
   * allows one lease duration for the replicas of the recorded feed, or else of the oldest generation, to
   * connect.
   */
  #floorAfter(floor: GroupHead | undefined): GroupHead | undefined {
    const own = this.#own()
    const leased = this.#lease.head()
    if (leased !== undefined) return floor ?? this.#nextAfter(leased, own)

    const isBest =
      own === undefined
        ? this.#feeds.follow.isPossible() && this.#fitMs < Infinity
        : own.feed === (floor ?? this.#feeds.summaries()[0])?.feed
    const hasWaited = this.#deps.clock.nowMs() >= this.#fitMs + this.#settings.leaseDurationMs
    const first = isBest || hasWaited ? (floor ?? this.#first()) : undefined

    // G7: start no term below the head that the previous incarnation saved.
    const restored = this.#deps.durableHead?.restored(first?.feed)
    if (first === undefined || restored === undefined) return first
    return floor ? this.#withRestored(floor) : this.#nextAfter(restored, first)
  }

  #nextAfter(served: GroupHead, own: GroupHead | undefined): GroupHead {
    return nextAfter(served, own, this.#feeds.rollbacksAt(own))
  }

  /**
   * Returns by how much to extend a request's wait that ended at `untilMs`. A wait is extended while the
   * coordinator is being replaced, or while a head switch waits for a lease to expire.
   */
  #graceMs(untilMs: number): number {
    const { tickMs, recoveryMs } = this.#route.times
    const nowMs = this.#deps.clock.nowMs()
    const own = this.#own()
    const served = this.#current.head
    if (this.#isCutOff || own === undefined || nowMs >= untilMs + recoveryMs) return 0

    const isHeadExpected =
      served === undefined || this.#lease.isRequesting() || isLater(this.#nextAfter(served, own), served)
    return isHeadExpected ? tickMs : 0
  }

  /**
   * Passes on the blocks that a new head of the served feed removes and adds, with its feed position
   * converted to an index.
   */
  #learn(move: HeadMove, served: GroupHead): void {
    this.#deps.learn?.({ ...move, position: indexOf(switchesOf(served), move.position) })
  }
}

/** Lists gateways by name and address, for a message to an operator. */
function describe(gateways: readonly Peer[] = []): string {
  return gateways.map(({ id, address }) => `${nameOf(id)} at ${address}`).join(', ')
}

/**
 * Returns whether `head` is at or after `own`, a head that this gateway has served without a lease. Within
 * one feed, it compares feed positions. For two feeds or a node head it compares block numbers, because
 * indexes order such heads only if the coordinator has compared them.
 */
function hasReached(head: GroupHead, own: GroupHead): boolean {
  if (isNodeHead(head) || isNodeHead(own)) return objectionByNumbers(own, head) === undefined

  // Within one feed, compare the feed positions. After a switch from the feed to itself, high enough blocks suffice too.
  if (head.feed === own.feed && (switchesOf(head) === switchesOf(own) || objectionByNumbers(own, head)))
    return !isLater({ ...own, position: feedPositionOf(own) }, { ...head, position: feedPositionOf(head) })

  return objectionByNumbers(own, head) === undefined
}
