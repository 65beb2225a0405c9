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
import type { FrontStore } from './store.ts'
import type { Scope } from '#lib/scope.ts'
import type { DecidedHead } from '#chain/block/decided-head.ts'
import { nextAfter } from '#gateway/head/leases/coordinator.ts'
import { objectionByNumbers } from '#gateway/head/leases/succession.ts'
import {
  feedPositionOf,
  type FrontHead,
  indexOf,
  isLater,
  latest,
  switchesOf,
} from '#gateway/head/leases/messages.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import { bindTo, type Head, type HeadParts, Shown } from '#gateway/head/head.ts'
import { createWaits, type Waits } from '#gateway/head/waits.ts'
import { Election } from './election.ts'
import { type FeedLine, Feeds } from './feeds.ts'
import { Lead } from './lead.ts'
import { type LineEvents, Lines, type LinesParts } from './lines.ts'
import { type FrontSettings, timesOf } from './options.ts'
import { ReadGrant } from './read-grant.ts'
import type { SwitcherParts } from './switcher.ts'

const LIFE_ID_BYTES = 8
const NAME_CHARACTERS_MAX = 48

export interface FrontParts extends HeadParts, LinesParts, Pick<SwitcherParts, 'hashAt'> {
  readonly control: FrontStore
}

export interface FrontStatus {
  readonly name: string
  /** The coordinator's `--id` and incarnation id, as last read from the control store. */
  readonly coordinator: string | null
  readonly isCoordinator: boolean
  readonly term: number | null
  /** The feed of the served head. */
  readonly feed: string | null
  readonly feeds: readonly FeedLine[]
}

/** `isOwn` marks a head that is served without a lease, under `--consistency session`. */
type MarkedHead = FrontHead & { readonly isOwn?: true }

/**
 * Implements `Head` for a member of a gateway group: takes part in leader election, holds a read lease, and
 * binds requests to the leased head.
 */
export class Front implements Head {
  readonly wait: Waits['wait']
  readonly #settings: FrontSettings
  readonly #times: ReturnType<typeof timesOf>
  readonly #parts: FrontParts
  readonly #waits: Waits
  readonly #shown: Shown<MarkedHead>
  readonly #feeds: Feeds
  readonly #lines: Lines
  readonly #grant: ReadGrant
  readonly #election: Election
  /** When this gateway could first have served a head. */
  #fitMs = Infinity
  /** When a replica last had the served head. */
  #heldMs = -Infinity
  /**
   * Time without a lease. Counted in ticks, so that a gateway that was paused first gets a chance to renew.
   */
  #ungrantedMs = 0
  /** True if no lease has arrived for longer than it takes to replace a coordinator. */
  #isCutOff = false
  #failure: Fault | undefined

  /** Joins the group, and leaves it when the scope is closed. */
  constructor(given: FrontSettings, parts: FrontParts, scope: Scope) {
    // Each incarnation gets a new id, because a restarted gateway cannot report on the leases of its previous
    // run.
    const life = toHex(parts.random.bytes(LIFE_ID_BYTES)).slice(2)
    const settings = { ...given, id: `${given.id.slice(0, NAME_CHARACTERS_MAX)}/${life}` }
    this.#settings = settings
    this.#times = timesOf(settings.leaseDurationMs)
    this.#parts = parts
    this.#waits = createWaits(parts.clock, (untilMs) => this.#graceMs(untilMs))
    this.wait = this.#waits.wait
    this.#shown = new Shown(parts)
    const feeds = (this.#feeds = new Feeds(parts, () => this.#refresh()))
    const lines = (this.#lines = new Lines(settings, { ...parts, ...this.#lineEvents() }, scope))
    this.#grant = new ReadGrant(settings.leaseDurationMs, {
      ...parts,
      send: (message) =>
        lines.toCoordinator({ message, ready: this.#proposal()?.position, feeds: feeds.whole() }),
      suspended: () => this.#election.lead?.take({ kind: 'authority', untilMs: -Infinity }),
    })
    this.#election = new Election(settings, {
      ...parts,
      silentSinceMs: () => this.#grant.silentSinceMs,
      floorAfter: (floor) => this.#floorAfter(floor),
      follow: (holder) => lines.follow(holder),
      begin: (record) => new Lead(record, settings, { ...parts, feeds, lines, scope }),
    })
    scope.spawn('take part in the gateway group', () => this.#run(scope))
  }

  bind(arrivedMs: number, minBlock: number, burst?: Burst): DecidedHead | undefined {
    const { head } = this.#shown
    return bindTo(head?.isOwn ? head : this.#grant.bind(arrivedMs), minBlock, burst)
  }

  served(): FrontHead | undefined {
    return this.#shown.head
  }

  holders(): readonly string[] {
    return this.#shown.holders
  }

  isReady(): boolean {
    const { head, holders } = this.#shown
    if (head === undefined || (this.#isCutOff && !head.isOwn)) return false
    // A lease may arrive just before the statuses of the replicas that have its head.
    const own = this.#own()
    const isNew = this.#parts.clock.nowMs() < this.#heldMs + this.#settings.leaseDurationMs
    return holders.length > 0 || (isNew && own !== undefined && this.#feeds.holders(own).length > 0)
  }

  take(input: FeedInput, feed = ''): void {
    this.#feeds.take(input, feed)
  }

  takeMove(move: HeadMove, feed: string): void {
    this.#feeds.keepMove(move, feed)
    if (this.#shown.head?.feed === feed) this.#learn(move, this.#shown.head)
  }

  /**
   * Returns whether this gateway is the acting coordinator. True for at most one gateway of the group at any
   * moment.
   */
  hasAuthority(): boolean {
    const { lead } = this.#election
    return lead !== undefined && this.#parts.clock.nowMs() < lead.state.authorityUntilMs
  }

  status(): FrontStatus {
    const { record } = this.#election
    return {
      name: this.#settings.group,
      coordinator: record?.holder?.id ?? null,
      isCoordinator: this.hasAuthority(),
      term: record?.term ?? null,
      feed: this.#shown.head?.feed ?? null,
      feeds: this.#feeds.lines(),
    }
  }

  close(): void {
    this.#feeds.close()
  }

  async #run({ signal }: Scope): Promise<void> {
    const { clock } = this.#parts
    const listener = await this.#lines.listen()
    // Neither ticks nor shutdown wait for the control store.
    let turn: Promise<void> | undefined
    try {
      for (; ; await clock.sleep(this.#times.tickMs, signal)) {
        this.#tick()
        turn ??= this.#tolerate(this.#election.turn(listener.address)).then(() => (turn = undefined))
      }
    } finally {
      this.#grant.leave()
      const late = Promise.withResolvers<void>()
      const timer = clock.after(this.#settings.leaseDurationMs, late.resolve)
      await Promise.race([this.#tolerate(this.#election.leave(this.#grant.head())), late.promise])
      timer.cancel()
      await clock.sleep(this.#times.tickMs) // allows the last message to be sent
      this.#lines.follow(undefined)
      await listener.close()
    }
  }

  async #tolerate(work: Promise<void>): Promise<void> {
    try {
      await work
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      this.#failure = thrown
    }
  }

  #lineEvents(): LineEvents {
    return {
      fromGateway: (id, sent) => {
        this.#grant.checkClock()
        this.#election.lead?.hear(id, sent)
      },
      gatewayLost: (from) => this.#election.lead?.take({ kind: 'lost', from }),
      fromCoordinator: (message) => {
        if (this.#grant.hear(message)) this.#ungrantedMs = 0
        if (message.kind !== 'grant') return
        this.#failure = undefined
        if (this.#isCutOff) this.#judgeCutOff()
        this.#show()
        this.#waits.wake()
      },
      coordinatorLinked: () => this.#grant.ask(),
      coordinatorLost: () => (this.#grant.silentSinceMs = -Infinity),
      failed: (fault) => (this.#failure = fault),
    }
  }

  #tick(): void {
    if (this.#fitMs === Infinity && this.#feeds.lines().some(({ head }) => head !== null))
      this.#fitMs = this.#parts.clock.nowMs()
    if (this.#fitMs < Infinity) this.#ungrantedMs += this.#times.tickMs
    this.#grant.tick()
    this.#election.lead?.take({ kind: 'tick' })
    this.#judgeCutOff()
    this.#refresh()
    const { head } = this.#shown
    this.#feeds.showHeld(head?.feed)
    const unheldMs = this.#parts.clock.nowMs() - Math.max(this.#heldMs, this.#fitMs)
    const isMissing =
      head !== undefined &&
      unheldMs > this.#times.recoveryMs &&
      this.#feeds.lines().some(({ replicas }) => replicas > 0)
    this.#parts.conditions.set('gateway/feed-missing', isMissing, {
      feed: head?.feed,
      block: head?.head.number,
    })
  }

  #judgeCutOff(): void {
    const { conditions } = this.#parts
    this.#isCutOff = this.#ungrantedMs >= this.#times.recoveryMs
    const { holder, floor } = this.#election.record ?? {}
    conditions.set('gateway/no-lease', this.#isCutOff, {
      coordinator: holder?.address,
      feed: floor?.feed,
      error: this.#failure?.message,
    })
  }

  #refresh(): void {
    this.#election.lead?.propose()
    if (this.#show()) this.#waits.wake()
  }

  /** Updates the served head and its holders, and returns whether either has changed. */
  #show(): boolean {
    const before = this.#shown.head
    const head = this.#settings.consistency === 'session' ? this.#headOfSession() : this.#grant.head()
    if (head === undefined) return false
    if (before === undefined || switchesOf(before) !== switchesOf(head))
      for (const move of this.#feeds.moves(head.feed)) this.#learn(move, head)
    const holders = this.#feeds.holders(head)
    if (holders.length > 0) this.#heldMs = this.#parts.clock.nowMs()
    this.#feeds.noteServed(holders)
    return this.#shown.set(head, holders)
  }

  /**
   * Picks the head under `--consistency session`. A gateway that has advanced on its own keeps its head until
   * the group catches up.
   */
  #headOfSession(): MarkedHead | undefined {
    const before = this.#shown.head
    const granted = this.#grant.head()
    if (!this.#isCutOff) return before?.isOwn && !(granted && hasReached(granted, before)) ? before : granted
    const own = this.#own()
    const head: MarkedHead | undefined =
      own && (before === undefined || (hasReached(own, before) && isLater(own, before))) ? own : before
    return head === undefined || head.isOwn ? head : { ...head, isOwn: true }
  }

  /** Returns the head that this gateway would serve if it were standalone. */
  #own(): FrontHead | undefined {
    const floor = this.#election.record?.floor
    const known = floor === undefined ? this.#shown.head : latest(floor, this.#grant.head())
    if (known !== undefined) return this.#feeds.ready(known.feed, switchesOf(known))
    const first = this.#feeds.lines().find(({ head }) => head !== null)
    return first && this.#feeds.ready(first.feed, 0)
  }

  /** Like `#own`, but undefined if no coordinator would move to that head. */
  #proposal(): FrontHead | undefined {
    const [own, granted] = [this.#own(), this.#grant.head()]
    return own && granted && nextAfter(granted, own) !== own ? undefined : own
  }

  /**
   * Returns the floor for a new term. A starting gateway first allows time for the replicas of the recorded
   * feed, or of the oldest generation, to connect.
   */
  #floorAfter(floor: FrontHead | undefined): FrontHead | undefined {
    const own = this.#own()
    const isBest = own !== undefined && own.feed === (floor ?? this.#feeds.lines()[0])?.feed
    const hasWaited = this.#parts.clock.nowMs() >= this.#fitMs + this.#settings.leaseDurationMs
    return isBest || hasWaited || this.#grant.head() !== undefined ? (floor ?? own) : undefined
  }

  /**
   * Extends a request's wait while the coordinator is being replaced, or while a head switch waits for a
   * lease to expire.
   */
  #graceMs(untilMs: number): number {
    const { tickMs, recoveryMs } = this.#times
    const nowMs = this.#parts.clock.nowMs()
    const [own, served] = [this.#own(), this.#shown.head]
    if (this.#isCutOff || own === undefined || nowMs >= untilMs + recoveryMs) return 0
    return served === undefined || this.#grant.isAsking() || isLater(own, served) ? tickMs : 0
  }

  #learn(move: HeadMove, served: FrontHead): void {
    this.#parts.learn?.({ ...move, position: indexOf(switchesOf(served), move.position) })
  }
}

/**
 * Returns whether `head` is at or after `own`. Indexes order the heads of two feeds only if the coordinator
 * has compared them.
 */
function hasReached(head: FrontHead, own: FrontHead): boolean {
  if (head.feed === own.feed)
    return !isLater({ ...own, position: feedPositionOf(own) }, { ...head, position: feedPositionOf(head) })
  return objectionByNumbers(own, head) === undefined
}
