/**
 * The served head in a gateway's worker. The main thread chooses that head, and publishes it in shared memory with
 * its read lease. A worker reads the memory for each request (rules W1 to W3 in `head/leases/README.md`), so no head
 * switch waits for it, however busy it is.
 *
 * The worker finds the *holders* of a head by itself, from the statuses on its own links. It may read a head before
 * those statuses, and its requests then wait for them.
 */
import type { Random } from '#base/io/random.ts'
import { demoted } from '#base/io/logger.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { type DecidedHead, isNodeHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { Feeds } from '#gateway/group/feeds.ts'
import type { GroupStatus } from '#gateway/head/group-status.ts'
import { leaseTimings } from '#gateway/group/options.ts'
import { hasClockJumped } from '#gateway/group/read-lease.ts'
import type { HeadDeps } from '#gateway/head/chosen-head.ts'
import type { FeedInput, FeedViewDeps } from '#gateway/head/feed-view.ts'
import { bindTo, type GroupView, type Head } from '#gateway/head/head.ts'
import { nextAfter } from '#gateway/head/leases/coordinator.ts'
import { type GroupHead, indexOf, isLater, switchesOf, withoutFeed } from '#gateway/head/leases/messages.ts'
import { createLocalHead } from '#gateway/head/local-head.ts'
import { replicasHead } from '#gateway/head/machine/served-head.ts'
import type { Entry } from '#gateway/head/machine/streams.ts'
import { Outages } from '#gateway/head/outages.ts'
import { SeqlockReader } from './seqlock.ts'
import { createWaitQueue, type WaitQueue } from '#gateway/head/waits.ts'
import type { GroupState, SharedHead, SharedLease } from '#gateway/head/head-state.ts'
import type { MainPort, SharedState } from './worker-messages.ts'

/** The name under which a standalone gateway tracks its only feed. */
const ONLY_FEED = ''
/** How long a worker stays ready while its replicas have another head than the served one. */
const HOLDER_WAIT_MS = 1_000
const IGNORED = { add: (): void => {} }

export interface WorkerHeadDeps extends FeedViewDeps, Pick<HeadDeps, 'followNode' | 'nodes'> {
  readonly main: Pick<MainPort, 'memory' | 'post'>
  readonly random: Random
  /** Called with each served head that this worker reads. A busy worker skips some. */
  readonly moved: (head: DecidedHead) => void
  /** Called with each head move of the served feed. */
  readonly learn: (move: HeadMove) => void
}

/** Binds a worker's requests to the head in shared memory, and tracks the replicas that have it. */
export class WorkerHead implements Head {
  readonly wait: WaitQueue['wait']
  readonly watch: WaitQueue['watch']
  readonly outages = new Outages()
  readonly local: ReturnType<typeof createLocalHead<SharedHead>>
  /** Undefined for a standalone gateway. */
  readonly group: GroupView | undefined

  readonly #deps: WorkerHeadDeps
  readonly #reader: SeqlockReader<SharedState>
  readonly #waits: WaitQueue
  readonly #feeds: Feeds

  /** The state that was read last. */
  #state: SharedState
  /** The head of `#state`. It is the same object until the head changes. */
  #head: SharedHead | undefined
  #holders: readonly string[] = []
  /** When a replica last had the served head. */
  #onReplicaMs = -Infinity
  /** Set while a lease request is outstanding: since when the main thread has given no sign of life. */
  #unansweredMs: number | undefined

  /** Call `changed` once the listeners in `deps` are ready, and for each such message of the main thread. */
  constructor(deps: WorkerHeadDeps) {
    const { clock, log, metrics, main } = deps
    this.#deps = deps
    this.#reader = new SeqlockReader(main.memory)
    this.#state = { ...this.#reader.read(), head: undefined }

    this.#waits = createWaitQueue(clock, (untilMs) => this.#graceMs(untilMs))
    this.wait = this.#waits.wait
    this.watch = this.#waits.watch

    // The main thread gets the same statuses, and logs and counts what follows from them.
    const uncounted = { ...metrics, linkEvictions: IGNORED, headMismatches: IGNORED }
    this.#feeds = new Feeds({ ...deps, log: demoted(log), metrics: uncounted }, () => this.refresh())
    this.local = createLocalHead(
      () => this.#localHead(),
      (head) => this.#holdersOf(head),
      clock,
    )

    this.group = this.#state.group && {
      lastKnown: () => (this.#head as GroupHead | undefined) ?? this.#state.group?.reached,
      status: (): GroupStatus => (this.#read().group as GroupState).status,
    }
  }

  bind(arrivedMs: number, minBlock: number, burst?: Burst): DecidedHead | undefined {
    const { lease } = this.#read()
    const isCovered = lease === undefined || this.#isCovered(lease, arrivedMs)
    return bindTo(isCovered ? this.#head : undefined, minBlock, burst)
  }

  served(): SharedHead | undefined {
    return this.#head
  }

  holders(): readonly string[] {
    return this.#holders
  }

  isSwitching(endedMs: number): boolean {
    return this.#graceMs(endedMs) > 0
  }

  withoutLeaseMs(): number {
    return (this.#state.group?.withoutLeaseMs ?? 0) + this.#mainSilenceMs()
  }

  isReady(): boolean {
    // Bind as a request would, so that a probe finds a stalled main thread even without other traffic.
    const nowMs = this.#deps.clock.nowMs()
    this.bind(nowMs, 0)

    const head = this.#head
    if (head === undefined || (this.#isCutOff() && !head.isOwn)) return false
    if (this.#holders.length > 0) return true

    // Stay ready for a moment as long as replicas have some other head. A new head may arrive just before they
    // report that they have it.
    const own = this.#own()
    const waitMs = this.#state.group?.leaseDurationMs ?? HOLDER_WAIT_MS
    return nowMs < this.#onReplicaMs + waitMs && own !== undefined && this.#holdersOf(own).length > 0
  }

  lagMs(): number {
    return this.#feeds.follow.lagMs()
  }

  /** Returns the main thread's active conditions, and `gateway/no-lease` if that thread has stalled. */
  conditions(): readonly ConditionCode[] {
    const { conditions, lease } = this.#state
    return lease !== undefined && this.#isCutOff() ? [...conditions, 'gateway/no-lease'] : conditions
  }

  /** Returns the chain that the main thread has chosen, if it has. */
  identity(): SharedState['identity'] {
    return this.#state.identity
  }

  /** Reads the shared memory, and wakes the requests that wait. */
  changed(): void {
    this.#unansweredMs = undefined
    this.#update()
    this.#waits.wake()
  }

  refresh(): void {
    if (this.#update()) this.#waits.wake()
  }

  take(input: FeedInput, feed = ONLY_FEED): void {
    this.#feeds.take(input, this.group ? feed : ONLY_FEED)
  }

  takeMove(move: HeadMove, memberFeed: string): void {
    const feed = this.group ? memberFeed : ONLY_FEED
    this.#feeds.keepMove(move, feed)
    if (this.#head !== undefined && feedOf(this.#head) === feed) this.#learn(move, this.#head)
  }

  close(): void {
    this.#feeds.close()
  }

  /** Reads the shared memory (W1), and adopts a new head. It wakes no request, because `changed` will follow. */
  #read(): SharedState {
    const state = this.#reader.read()
    if (state === this.#state) return state

    this.#state = state
    if (this.#unansweredMs !== undefined) this.#unansweredMs = this.#deps.clock.nowMs()
    if (state.head !== undefined) this.#adopt(state.head)

    // A listener of the new head may have read a later state.
    return this.#state
  }

  /** Makes `head` the served one, and notifies the listeners if it is new. */
  #adopt(head: SharedHead): void {
    const before = this.#head
    const isSame = before !== undefined && sameHead(before, head)
    if (isSame && before.isOwn === head.isOwn) return

    this.#head = head
    this.#updateHolders(head)
    if (isSame) return

    // At the start and after a feed switch, pass on the head moves that were buffered for this feed.
    if (before === undefined || switchesOf(before) !== switchesOf(head))
      for (const move of this.#feeds.moves(feedOf(head))) this.#learn(move, head)

    this.#deps.moved(head)
  }

  /** Returns true if a lease covers a request (G1). Otherwise it asks the main thread for one (W3). */
  #isCovered({ untilMs, wallAheadMs }: SharedLease, arrivedMs: number): boolean {
    const { clock, main } = this.#deps

    // Read the monotonic clock only if a jump is possible, which is rare unless the request has waited.
    const wallMs = clock.wallMs()
    const mayHaveSlept =
      hasClockJumped(wallAheadMs, wallMs - arrivedMs) && hasClockJumped(wallAheadMs, wallMs - clock.nowMs())
    if (untilMs !== null && arrivedMs < untilMs && !mayHaveSlept) return true

    if (this.#unansweredMs === undefined) {
      this.#unansweredMs = clock.nowMs()
      main.post({ kind: 'requestLease', arrivedMs })
    }
    return false
  }

  /** Brings the head, its holders and the nodes' lag up to date, and returns whether the head or its holders changed. */
  #update(): boolean {
    const before = this.#head
    const holdersBefore = this.#holders
    const { group } = this.#read()
    const head = this.#head

    const feed = group && (head ?? group.latest ?? this.#own())?.feed
    this.#feeds.follow.observe(this.#deps.nodes(feed), head)
    if (head !== undefined) this.#updateHolders(head)
    this.local.changed()
    return head !== before || this.#holders !== holdersBefore
  }

  #updateHolders(head: SharedHead): void {
    const nowMs = this.#deps.clock.nowMs()
    const streams = this.#holdersOf(head)
    if (streams.length > 0) this.#onReplicaMs = nowMs

    const holders = streams.map(([address]) => address)
    if (holders.join() !== this.#holders.join()) this.#holders = holders
    this.outages.update(streams, nowMs)
  }

  #holdersOf(head: SharedHead): readonly Entry[] {
    return this.#feeds.holders({ ...head, feed: feedOf(head) })
  }

  /** Returns for how long the main thread has neither answered a lease request nor published anything. */
  #mainSilenceMs(): number {
    return this.#unansweredMs === undefined ? 0 : this.#deps.clock.nowMs() - this.#unansweredMs
  }

  #isCutOff(): boolean {
    const { group } = this.#state
    if (group === undefined) return false
    return group.isCutOff || this.#mainSilenceMs() >= leaseTimings(group.leaseDurationMs).takeoverMs
  }

  /** Returns the head that this worker's replicas have on the served feed. */
  #own(): GroupHead | undefined {
    return this.#feeds.own(this.#state.group?.latest ?? (this.#head && withFeed(this.#head)))
  }

  /**
   * Returns the head at which this gateway can read old blocks without a lease (`local-head.ts`). It prefers
   * the current head of its own replicas to the group's last known head, because replicas soon prune the
   * state of an old head.
   */
  #localHead(): SharedHead | undefined {
    const { group } = this.#state
    if (group === undefined) {
      const own = this.#feeds.ready(ONLY_FEED, this.#head ? switchesOf(this.#head) : 0, replicasHead)
      return own && withoutFeed(own)
    }

    const { reached } = group
    const own = this.#own()
    if (reached === undefined) return undefined

    // The replicas may not have a head that came from a node, so use any head that they do have.
    // `replicasHead` yields one even while the end of the feed is unknown.
    if (isNodeHead(reached))
      return own ?? this.#feeds.ready(reached.feed, switchesOf(reached), replicasHead) ?? reached

    const isOwnNewer =
      own !== undefined && isLater(own, reached) && own.finalized.number >= reached.finalized.number
    return isOwnNewer ? own : reached
  }

  /**
   * Returns by how much to extend a request's wait that ended at `untilMs`. In a group, a wait is extended while
   * the coordinator is being replaced, or while a head switch waits for a lease to expire. It is extended by one
   * tick at a time, and by `recoveryMs` in all.
   */
  #graceMs(untilMs: number): number {
    const { group, lease } = this.#state
    if (group === undefined) return 0

    const { tickMs, recoveryMs } = leaseTimings(group.leaseDurationMs)
    const nowMs = this.#deps.clock.nowMs()
    const own = this.#own()
    if (this.#isCutOff() || own === undefined || nowMs >= untilMs + recoveryMs) return 0

    // A lease is about to arrive if none has yet, if the last one has ended, or if the replicas have a later
    // head to which the group can move.
    const served = this.#head && withFeed(this.#head)
    const hasEnded = lease !== undefined && nowMs >= (lease.untilMs ?? -Infinity)
    const isHeadExpected =
      served === undefined ||
      hasEnded ||
      isLater(nextAfter(served, own, this.#feeds.rollbacksAt(own)), served)
    return isHeadExpected ? tickMs : 0
  }

  /** Passes on a head move of the served feed, with its feed position converted to an index. */
  #learn(move: HeadMove, served: SharedHead): void {
    this.#deps.learn({ ...move, position: indexOf(switchesOf(served), move.position) })
  }
}

function feedOf(head: SharedHead): string {
  return head.feed ?? ONLY_FEED
}

function withFeed(head: SharedHead): GroupHead {
  return { ...head, feed: feedOf(head) }
}
