/**
 * Gateway group: several gateways that serve one head (docs/internals/routing.md#gateway-groups). Each gateway binds requests under a
 * read lease (`read-lease.ts`). One of them is elected as the coordinator (`leader-election.ts`), which
 * issues the leases and advances the head (`coordinator-term.ts`).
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

const NAME_CHARACTERS_MAX = 48

export interface GatewayGroupDeps extends HeadDeps, GroupConnectionsDeps {
  readonly control: GroupStore
  /** The pace of the members' statuses. While it is fast, so are the group's ticks. */
  readonly pace?: () => Pace
  readonly hardState?: HardStateFile | undefined
}

export interface GroupStatus {
  readonly name: string
  /** The coordinator's `--id` and incarnation id. */
  readonly coordinator: string | null
  readonly isCoordinator: boolean
  readonly term: number | null
  /** The gateways whose promises the coordinator needs, and which may replace it. Named like `coordinator`. */
  readonly voters: readonly string[]
  readonly voterAddresses: readonly { readonly id: string; readonly address: string }[]
  /** Voters whose promise the coordinator lacks. It issues no leases meanwhile. */
  readonly missingPromises: readonly string[]
  /** True if this gateway has obtained a read lease within the last lease duration. */
  readonly hasLease: boolean
  readonly noLeaseReason: string | null
  /** While no gateway reaches the control store, the group keeps serving only if all voters stay connected. */
  readonly isStoreReachable: boolean
  /** The gateway through which this one reaches the coordinator. */
  readonly relay: string | null
  /** The longest round trip between the coordinator and another gateway, which the group's timers follow. */
  readonly roundTripMs: number
  /** The feed of the served head. */
  readonly feed: string | null
  readonly feeds: readonly FeedSummary[]
}

/** `isOwn` marks a head that is served without a lease, under `--consistency session`. */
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
  /** When this gateway could first have served a head. */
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
  /** The newest head to serve without a lease that is on disk. */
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
    const feeds = (this.#feeds = new Feeds(deps, () => this.refresh()))
    this.local = createLocalHead(
      () => this.#localHead(),
      (head) => feeds.holders(head),
      deps.clock,
    )
    const connections = (this.#connections = new GroupConnections(
      settings,
      { ...deps, ...this.#connectionEvents() },
      scope,
    ))
    this.#route = new CoordinatorRoute(settings, { ...deps, connections })
    this.#lease = new ReadLease({
      ...deps,
      times: () => this.#route.times,
      send: (message) =>
        this.#send(
          message.kind === 'report' ? { ...message, high: message.high ?? this.#restored() } : message,
        ),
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
   * Returns a head that the group is known to have reached, even before the first lease. That of the replicas would not
   * do, because the group may have stalled below their finalized block.
   */
  lastKnown(): GroupHead | undefined {
    const known = this.#current.head ?? this.#election?.record?.floor
    if (known !== undefined || !this.#isCutOff) return known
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
    // A lease may arrive just before the statuses of the replicas that have its head.
    const own = this.#own()
    const isNew = this.#deps.clock.nowMs() < this.#heldMs + this.#settings.leaseDurationMs
    return holders.length > 0 || (isNew && own !== undefined && this.#feeds.holders(own).length > 0)
  }

  take(input: FeedInput, feed = ''): void {
    this.#feeds.take(input, feed)
  }

  refresh(): void {
    const { head } = this.#current
    this.#feeds.follow.observe(
      this.#deps.nodes((head ?? this.#election?.record?.floor ?? this.#own())?.feed),
      head,
    )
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
      for (; ; await this.#deps.clock.sleep(REPORT_INTERVAL_MS, signal)) this.#send(limits.report())
    })
  }

  close(): void {
    this.#feeds.close()
  }

  async #run(scope: Scope, onListening: () => void): Promise<void> {
    const { clock } = this.#deps
    const { tickMs, takeoverMs } = this.#route.times
    const listener = await this.#connections.listen()
    const election = (this.#election = this.#createElection(listener.address, scope))
    onListening()
    const pause = (): Promise<void> => {
      this.#pauseMs = this.#idleMs()
      return this.#pauseMs
        ? this.#ticker.wait(this.#pauseMs, scope.signal)
        : clock.sleep(tickMs, scope.signal)
    }
    // Neither ticks nor shutdown wait for the control store.
    let turn: Promise<void> | undefined
    let saving: Promise<void> | undefined
    try {
      for (; ; await pause()) {
        this.#tick()
        turn ??= this.#tolerate(election.step()).then(() => (turn = undefined))
        saving ??= this.#tolerate(election.tick()).then(() => (saving = undefined))
      }
    } finally {
      this.#lease.leave()
      let untilMs = clock.nowMs() + takeoverMs
      void this.#tolerate(election.leave(this.#lease.head())).then(() => (untilMs = -Infinity))
      for (; clock.nowMs() < untilMs; await clock.sleep(tickMs)) {
        this.#route.tick(election.peers)
        election.lead?.tick()
        if (!this.#route.isReached()) this.#lease.leave() // so that a peer relays a new coordinator's heartbeats
      }
      await clock.sleep(tickMs) // allows the last message to be sent
      this.#election = undefined
      this.#connections.close()
      await listener.close()
    }
  }

  #idleMs(): number | undefined {
    const isBusy = this.#deps.pace?.() === 'fast' || this.#withoutLeaseMs > this.#route.times.renewMs
    return isBusy ? undefined : this.#election?.idleMs()
  }

  /** Ends the pause of a lone gateway. Others tick soon enough for the group's heartbeats. */
  #wakeIfNeeded(): void {
    const { renewMs } = this.#route.times
    if (this.#pauseMs === renewMs && this.#idleMs() !== renewMs) this.#ticker.wake()
  }

  #createElection(address: string, scope: Scope): LeaderElection {
    const self = { id: this.#settings.id, address }
    const deps = {
      ...this.#deps,
      feeds: this.#feeds,
      connections: this.#connections,
      route: this.#route,
      scope,
    }
    return new LeaderElection(this.#settings, self, {
      ...deps,
      floorAfter: (floor) => this.#floorAfter(floor),
      send: (message) => this.#send(message),
      begin: (record, endedMs, { votingSince, holders, held = this.#lease.heldAt(endedMs) }) => {
        const roundTripMs = this.#route.heartbeat?.roundTripMs ?? 0
        const ceiling = votingSince && this.#lease.ceiling(votingSince)
        this.#lease.contact(record.term)
        return new CoordinatorTerm(
          record,
          { ...this.#settings, self, endedMs, held, holders, ceiling, roundTripMs },
          deps,
        )
      },
    })
  }

  async #tolerate(work: Promise<void>): Promise<void> {
    try {
      await work
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#storeFailure = error
    }
  }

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

  #receive(via: string, message: FromCoordinator['message']): void {
    if (message.kind === 'usageReply') return this.#limits?.receive(message)
    if (this.#election === undefined) return
    if (message.kind === 'transfer') return void this.#tolerate(this.#election.receiveTransfer(message))
    if (message.kind === 'withdrawal') return void (this.#election.isReleased = true)
    if (message.kind === 'heartbeat') {
      const wasReached = this.#route.isReached() && this.#route.heartbeat?.term === message.term
      const promise = this.#election.receive(via, message)
      // The report precedes the promise, so that a new coordinator has it when it gains authority.
      if (!wasReached && this.#route.heartbeat === message) this.#lease.contact(message.term)
      if (promise !== undefined) this.#send(promise)
      this.#dialFailure = undefined
      return
    }
    const { durableHead } = this.#deps
    if (durableHead === undefined || message.kind === 'requestReport') return this.#receiveAsHolder(message)
    // G7. The old lease stays in use meanwhile.
    const head = message.kind === 'close' ? message.target : message.head
    this.#isAheadOfGroup = this.#lease.head() === undefined && this.#isBelowRestored(head)
    if (!this.#isAheadOfGroup) durableHead.save(head, () => this.#receiveAsHolder(message))
    else if (message.kind === 'close') this.#receiveAsHolder(message)
  }

  /** A term may have opened without this gateway's report. A later switch counts, because it may have been forced. */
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
    // A gateway that has itself restarted without the store knows the voters only from its hard state.
    const voters = new Set((election.record?.voters ?? election.peers).map(({ id }) => durableIdOf(id))).size
    const hasCoordinator = election.lead !== undefined || this.#route.isReached()
    const present = hasCoordinator
      ? voters - this.#missingPromises().length
      : 1 + this.#route.supporters().length
    return voters > 1 && 2 * present > voters && !election.isStoreReachable(this.#route.times.silenceMs)
  }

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

  /** The local head follows the replicas, because they soon prune the state of the last leased head. */
  #localHead(): GroupHead | undefined {
    const last = this.#lease.head() ?? this.lastKnown()
    const own = this.#own()
    if (last === undefined) return last
    if (own === undefined)
      return (isNodeHead(last) && this.#feeds.ready(last.feed, switchesOf(last), replicasHead)) || last
    return isNodeHead(last) || (isLater(own, last) && own.finalized.number >= last.finalized.number)
      ? own
      : last
  }

  /** Returns the last head of the previous incarnation, unless the group has left its feed. */
  #restored(
    floor = (this.#election?.lead?.state.ledger ?? this.#election?.record)?.floor,
  ): GroupHead | undefined {
    const head = this.#deps.durableHead?.restored(floor?.feed)
    if (!head || !floor || switchesOf(head) <= switchesOf(floor)) return head
    // A head record that was recreated counts the switches anew.
    return { ...head, position: indexOf(switchesOf(floor), feedPositionOf(head)) }
  }

  #withRestored(floor: GroupHead): GroupHead {
    return mergeHeads(floor, [this.#restored(floor)], this.#feeds.replicas(floor.feed, 0).rollbacks)
  }

  /** Returns true if this gateway could serve a head. */
  #isFit(): boolean {
    if (this.#feeds.summaries().some(({ head }) => head !== null) || this.#first() !== undefined) return true
    // After a crash, the takeover waits for a first head by itself, so the election need not.
    return this.#feeds.follow.isPossible() && (this.#election?.record?.members.length ?? 0) > 0
  }

  /** Returns the head with which this gateway could start the group, or undefined while it is not fit to. */
  #first(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    const feed = (floor ?? this.#own() ?? this.#deps.nodes()).feed
    return feed === undefined ? undefined : this.#feeds.first(feed, floor)
  }

  /** Updates the served head and its holders, and returns whether either has changed. */
  #updateHead(): boolean {
    const before = this.#current.head
    const head = this.#settings.consistency === 'session' ? this.#headOfSession() : this.#lease.head()
    if (head === undefined) return false
    if (before === undefined) this.#current.finality.expect(this.#restored() ?? this.#election?.record?.floor)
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
    if (!this.#isCutOff) {
      this.#savedOwn = undefined
      return before?.isOwn && !(leased && hasReached(leased, before)) ? before : leased
    }
    const own = this.#own()
    const { durableHead } = this.#deps
    const floor = own && this.#election?.record?.floor
    const last = before ?? (floor ? this.#withRestored(floor) : durableHead?.restored(own?.feed))
    const mayFollow = (next: GroupHead): boolean =>
      last === undefined ||
      (hasReached(next, last) &&
        isLater(next, last) &&
        next.finalized.number >= last.finalized.number &&
        !fallsShortOf(withinFeed(last), next, this.#feeds.rollbacksAt(next)))
    const isMoving = own !== undefined && mayFollow(own)
    if (isMoving) durableHead?.save(own, () => (this.#savedOwn = own))
    const next = durableHead ? this.#savedOwn : own
    const head: MarkedHead | undefined = next && mayFollow(next) ? next : isMoving ? before : last
    return head === undefined || head.isOwn ? head : { ...head, isOwn: true }
  }

  /** Returns the head that this gateway would serve if it were standalone. */
  #own(): GroupHead | undefined {
    const floor = this.#election?.record?.floor
    const known = floor === undefined ? this.#current.head : latest(floor, this.#lease.head())
    if (known !== undefined) return this.#feeds.ready(known.feed, switchesOf(known))
    const first = this.#feeds.summaries().find(({ head }) => head !== null)
    return first && this.#feeds.ready(first.feed, 0)
  }

  /** Like `#own`, but undefined if no coordinator would move to that head. */
  #proposal(): GroupHead | undefined {
    const own = this.#own()
    const leased = this.#lease.head()
    return own && leased && this.#nextAfter(leased, own) !== own ? undefined : own
  }

  /**
   * Returns the floor for a new term. A starting gateway first allows time for the replicas of the recorded
   * feed, or of the oldest generation, to connect.
   */
  #floorAfter(floor: GroupHead | undefined): GroupHead | undefined {
    const own = this.#own()
    const isBest =
      own === undefined
        ? this.#feeds.follow.isPossible() && this.#fitMs < Infinity
        : own.feed === (floor ?? this.#feeds.summaries()[0])?.feed
    const hasWaited = this.#deps.clock.nowMs() >= this.#fitMs + this.#settings.leaseDurationMs
    const leased = this.#lease.head()
    if (leased !== undefined) return floor ?? this.#nextAfter(leased, own)
    const first = isBest || hasWaited ? (floor ?? this.#first()) : undefined
    const restored = this.#deps.durableHead?.restored(first?.feed)
    if (first === undefined || restored === undefined) return first
    return floor ? this.#withRestored(floor) : this.#nextAfter(restored, first)
  }

  #nextAfter(served: GroupHead, own: GroupHead | undefined): GroupHead {
    return nextAfter(served, own, this.#feeds.rollbacksAt(own))
  }

  /**
   * Extends a request's wait while the coordinator is being replaced, or while a head switch waits for a
   * lease to expire.
   */
  #graceMs(untilMs: number): number {
    const { tickMs, recoveryMs } = this.#route.times
    const nowMs = this.#deps.clock.nowMs()
    const own = this.#own()
    const served = this.#current.head
    if (this.#isCutOff || own === undefined || nowMs >= untilMs + recoveryMs) return 0
    return served === undefined || this.#lease.isRequesting() || isLater(this.#nextAfter(served, own), served)
      ? tickMs
      : 0
  }

  #learn(move: HeadMove, served: GroupHead): void {
    this.#deps.learn?.({ ...move, position: indexOf(switchesOf(served), move.position) })
  }
}

function describe(gateways: readonly Peer[] = []): string {
  return gateways.map(({ id, address }) => `${nameOf(id)} at ${address}`).join(', ')
}

/**
 * Returns whether `head` is at or after `own`. Indexes order the heads of two feeds only if the coordinator
 * has compared them.
 */
function hasReached(head: GroupHead, own: GroupHead): boolean {
  if (isNodeHead(head) || isNodeHead(own)) return objectionByNumbers(own, head) === undefined
  if (head.feed === own.feed && (switchesOf(head) === switchesOf(own) || objectionByNumbers(own, head)))
    return !isLater({ ...own, position: feedPositionOf(own) }, { ...head, position: feedPositionOf(head) })
  return objectionByNumbers(own, head) === undefined
}
