/**
 * Gateway group: several gateways that serve one head (docs/gateways.md). Each gateway binds requests under a
 * read lease (`read-lease.ts`). One of them is elected as the coordinator (`leader-election.ts`), which
 * issues the leases and advances the head (`coordinator-term.ts`).
 *
 * Invariant: at any moment, all gateways that may bind a new request bind it to the same head.
 */
import type { Burst } from '#chain/block/head-context.ts'
import type { HeadMove } from '#chain/block/head-move.ts'
import { toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { GroupStore } from './store.ts'
import type { Scope } from '#lib/scope.ts'
import type { DecidedHead } from '#chain/block/decided-head.ts'
import { nextAfter } from '#gateway/head/leases/coordinator.ts'
import { objectionByNumbers } from '#gateway/head/leases/succession.ts'
import {
  feedPositionOf,
  type GroupHead,
  indexOf,
  isLater,
  latest,
  switchesOf,
} from '#gateway/head/leases/messages.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import { bindTo, type Head, type HeadDeps, CurrentHead } from '#gateway/head/head.ts'
import { createWaitQueue, type WaitQueue } from '#gateway/head/waits.ts'
import { LeaderElection } from './leader-election.ts'
import { type FeedSummary, Feeds } from './feeds.ts'
import { CoordinatorTerm } from './coordinator-term.ts'
import { type ConnectionEvents, GroupConnections, type GroupConnectionsDeps } from './connections.ts'
import { type GroupSettings, leaseTimings } from './options.ts'
import { ReadLease } from './read-lease.ts'
import type { FeedSwitcherDeps } from './feed-switcher.ts'

const INCARNATION_ID_BYTES = 8
const NAME_CHARACTERS_MAX = 48

export interface GatewayGroupDeps extends HeadDeps, GroupConnectionsDeps, Pick<FeedSwitcherDeps, 'hashAt'> {
  readonly control: GroupStore
}

export interface GroupStatus {
  readonly name: string
  /** The coordinator's `--id` and incarnation id, as last read from the control store. */
  readonly coordinator: string | null
  readonly isCoordinator: boolean
  readonly term: number | null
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
  /** Resolves once the other gateways can connect. If they cannot, the scope fails instead. */
  readonly listening: Promise<void>
  readonly #settings: GroupSettings
  readonly #times: ReturnType<typeof leaseTimings>
  readonly #deps: GatewayGroupDeps
  readonly #waits: WaitQueue
  readonly #current: CurrentHead<MarkedHead>
  readonly #feeds: Feeds
  readonly #connections: GroupConnections
  readonly #lease: ReadLease
  readonly #election: LeaderElection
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
  #failure: Fault | undefined

  /** Joins the group, and leaves it when the scope is closed. */
  constructor(given: GroupSettings, deps: GatewayGroupDeps, scope: Scope) {
    // Each incarnation gets a new id, because a restarted gateway cannot report on the leases of its previous
    // run.
    const incarnation = toHex(deps.random.bytes(INCARNATION_ID_BYTES)).slice(2)
    const settings = { ...given, id: `${given.id.slice(0, NAME_CHARACTERS_MAX)}/${incarnation}` }
    this.#settings = settings
    this.#times = leaseTimings(settings.leaseDurationMs)
    this.#deps = deps
    this.#waits = createWaitQueue(deps.clock, (untilMs) => this.#graceMs(untilMs))
    this.wait = this.#waits.wait
    this.#current = new CurrentHead(deps)
    const feeds = (this.#feeds = new Feeds(deps, () => this.#refresh()))
    const connections = (this.#connections = new GroupConnections(
      settings,
      { ...deps, ...this.#connectionEvents() },
      scope,
    ))
    this.#lease = new ReadLease(settings.leaseDurationMs, {
      ...deps,
      send: (message) =>
        connections.toCoordinator({ message, ready: this.#proposal()?.position, feeds: feeds.servable() }),
      suspended: () => this.#election.lead?.step({ kind: 'authority', untilMs: -Infinity }),
    })
    this.#election = new LeaderElection(settings, {
      ...deps,
      silentSinceMs: () => this.#lease.silentSinceMs,
      floorAfter: (floor) => this.#floorAfter(floor),
      follow: (holder) => connections.follow(holder),
      begin: (record) => new CoordinatorTerm(record, settings, { ...deps, feeds, lines: connections, scope }),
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

  holders(): readonly string[] {
    return this.#current.holders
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

  takeMove(move: HeadMove, feed: string): void {
    this.#feeds.keepMove(move, feed)
    if (this.#current.head?.feed === feed) this.#learn(move, this.#current.head)
  }

  /**
   * Returns whether this gateway is the acting coordinator. True for at most one gateway of the group at any
   * moment.
   */
  hasAuthority(): boolean {
    const { lead } = this.#election
    return lead !== undefined && this.#deps.clock.nowMs() < lead.state.authorityUntilMs
  }

  status(): GroupStatus {
    const { record } = this.#election
    return {
      name: this.#settings.group,
      coordinator: record?.holder?.id ?? null,
      isCoordinator: this.hasAuthority(),
      term: record?.term ?? null,
      feed: this.#current.head?.feed ?? null,
      feeds: this.#feeds.summaries(),
    }
  }

  close(): void {
    this.#feeds.close()
  }

  async #run({ signal }: Scope, onListening: () => void): Promise<void> {
    const { clock } = this.#deps
    const listener = await this.#connections.listen()
    onListening()
    // Neither ticks nor shutdown wait for the control store.
    let turn: Promise<void> | undefined
    try {
      for (; ; await clock.sleep(this.#times.tickMs, signal)) {
        this.#tick()
        turn ??= this.#tolerate(this.#election.step(listener.address)).then(() => (turn = undefined))
      }
    } finally {
      this.#lease.leave()
      const late = Promise.withResolvers<void>()
      const timer = clock.after(this.#settings.leaseDurationMs, late.resolve)
      await Promise.race([this.#tolerate(this.#election.leave(this.#lease.head())), late.promise])
      timer.cancel()
      await clock.sleep(this.#times.tickMs) // allows the last message to be sent
      this.#connections.follow(undefined)
      await listener.close()
    }
  }

  async #tolerate(work: Promise<void>): Promise<void> {
    try {
      await work
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#failure = error
    }
  }

  #connectionEvents(): ConnectionEvents {
    return {
      fromGateway: (id, sent) => {
        this.#lease.checkClock()
        this.#election.lead?.receive(id, sent)
      },
      gatewayLost: (from) => this.#election.lead?.step({ kind: 'lost', from }),
      fromCoordinator: (message) => {
        if (this.#lease.receive(message)) this.#withoutLeaseMs = 0
        if (message.kind !== 'lease') return
        this.#failure = undefined
        if (this.#isCutOff) this.#updateCutOff()
        this.#updateHead()
        this.#waits.wake()
      },
      coordinatorLinked: () => this.#lease.request(),
      coordinatorLost: () => (this.#lease.silentSinceMs = -Infinity),
      failed: (fault) => (this.#failure = fault),
    }
  }

  #tick(): void {
    if (this.#fitMs === Infinity && this.#feeds.summaries().some(({ head }) => head !== null))
      this.#fitMs = this.#deps.clock.nowMs()
    if (this.#fitMs < Infinity) this.#withoutLeaseMs += this.#times.tickMs
    this.#lease.tick()
    this.#election.lead?.step({ kind: 'tick' })
    this.#updateCutOff()
    this.#refresh()
    const { head } = this.#current
    this.#feeds.reportStall(head?.feed)
    const unheldMs = this.#deps.clock.nowMs() - Math.max(this.#heldMs, this.#fitMs)
    const isMissing =
      head !== undefined &&
      unheldMs > this.#times.recoveryMs &&
      this.#feeds.summaries().some(({ replicas }) => replicas > 0)
    this.#deps.conditions.set('gateway/feed-missing', isMissing, {
      feed: head?.feed,
      block: head?.head.number,
    })
  }

  #updateCutOff(): void {
    const { conditions } = this.#deps
    this.#isCutOff = this.#withoutLeaseMs >= this.#times.recoveryMs
    const { holder, floor } = this.#election.record ?? {}
    conditions.set('gateway/no-lease', this.#isCutOff, {
      coordinator: holder?.address,
      feed: floor?.feed,
      error: this.#failure?.message,
    })
  }

  #refresh(): void {
    this.#election.lead?.propose()
    if (this.#updateHead()) this.#waits.wake()
  }

  /** Updates the served head and its holders, and returns whether either has changed. */
  #updateHead(): boolean {
    const before = this.#current.head
    const head = this.#settings.consistency === 'session' ? this.#headOfSession() : this.#lease.head()
    if (head === undefined) return false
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
    if (!this.#isCutOff) return before?.isOwn && !(leased && hasReached(leased, before)) ? before : leased
    const own = this.#own()
    const head: MarkedHead | undefined =
      own && (before === undefined || (hasReached(own, before) && isLater(own, before))) ? own : before
    return head === undefined || head.isOwn ? head : { ...head, isOwn: true }
  }

  /** Returns the head that this gateway would serve if it were standalone. */
  #own(): GroupHead | undefined {
    const floor = this.#election.record?.floor
    const known = floor === undefined ? this.#current.head : latest(floor, this.#lease.head())
    if (known !== undefined) return this.#feeds.ready(known.feed, switchesOf(known))
    const first = this.#feeds.summaries().find(({ head }) => head !== null)
    return first && this.#feeds.ready(first.feed, 0)
  }

  /** Like `#own`, but undefined if no coordinator would move to that head. */
  #proposal(): GroupHead | undefined {
    const [own, leased] = [this.#own(), this.#lease.head()]
    return own && leased && nextAfter(leased, own) !== own ? undefined : own
  }

  /**
   * Returns the floor for a new term. A starting gateway first allows time for the replicas of the recorded
   * feed, or of the oldest generation, to connect.
   */
  #floorAfter(floor: GroupHead | undefined): GroupHead | undefined {
    const own = this.#own()
    const isBest = own !== undefined && own.feed === (floor ?? this.#feeds.summaries()[0])?.feed
    const hasWaited = this.#deps.clock.nowMs() >= this.#fitMs + this.#settings.leaseDurationMs
    return isBest || hasWaited || this.#lease.head() !== undefined ? (floor ?? own) : undefined
  }

  /**
   * Extends a request's wait while the coordinator is being replaced, or while a head switch waits for a
   * lease to expire.
   */
  #graceMs(untilMs: number): number {
    const { tickMs, recoveryMs } = this.#times
    const nowMs = this.#deps.clock.nowMs()
    const [own, served] = [this.#own(), this.#current.head]
    if (this.#isCutOff || own === undefined || nowMs >= untilMs + recoveryMs) return 0
    return served === undefined || this.#lease.isRequesting() || isLater(own, served) ? tickMs : 0
  }

  #learn(move: HeadMove, served: GroupHead): void {
    this.#deps.learn?.({ ...move, position: indexOf(switchesOf(served), move.position) })
  }
}

/**
 * Returns whether `head` is at or after `own`. Indexes order the heads of two feeds only if the coordinator
 * has compared them.
 */
function hasReached(head: GroupHead, own: GroupHead): boolean {
  if (head.feed === own.feed)
    return !isLater({ ...own, position: feedPositionOf(own) }, { ...head, position: feedPositionOf(head) })
  return objectionByNumbers(own, head) === undefined
}
