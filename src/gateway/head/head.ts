/**
 * The served head, and the *binding* of requests to it, which makes it the `latest` of all their calls. A
 * standalone gateway serves the head that its replicas have, or else a node's (`machine/follow-node.ts`). The
 * gateways of a group serve the head that their coordinator leases to them (`group/`).
 *
 * The *holders* of a head are the replica *streams* that can serve it. A replica has one stream for each RPC
 * thread. A *head move* lists the blocks that one new head on the feed removes and adds.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { Logger } from '#base/io/logger.ts'
import { type DecidedHead, isNodeHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import { hasLostHead, replicasHead } from '#gateway/head/machine/served-head.ts'
import { type Entry, groupsOf, holdersOf } from '#gateway/head/machine/streams.ts'
import { createFeedView, type FeedInput, type FeedViewDeps } from './feed-view.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { Outages } from './outages.ts'
import { createWaitQueue, type WaitQueue } from './waits.ts'
import { createLocalHead } from './local-head.ts'
import { FollowNode, type FollowPolicy, type NodesView, type ReplicasView } from './machine/follow-node.ts'
import type { DurableHead } from './durable-head.ts'
import { FinalityCheck, type FinalityCheckDeps } from './finality-check.ts'
import { indexOf, switchesOf, withinFeed } from './leases/messages.ts'
import { objectionByNumbers } from './leases/succession.ts'

/** The part of the served head's interface that requests use. */
export interface HeadView {
  /**
   * Returns the head at which a request may be served, or undefined if the request must `wait`. `bindTo`
   * explains `minBlock` and `burst`.
   *
   * @param arrivedMs a clock reading taken after the request arrived
   */
  bind(arrivedMs: number, minBlock: number, burst?: Burst): DecidedHead | undefined
  /**
   * Returns the newest head that this gateway has served. Other gateways may have moved past it, so do not
   * bind requests to it.
   */
  served(): DecidedHead | undefined
  /**
   * Returns the addresses of the streams that can serve the served head. It returns the same array until they
   * change.
   */
  holders(): readonly string[]
  readonly outages: Pick<Outages, 'sinceMs' | 'lastHeldMs'>
  /** Returns the time since the last read lease arrived. Present only in a gateway group. */
  withoutLeaseMs?(): number
  /**
   * Waits until `ready` returns a value. It is called again when a lease arrives, and when the served head or
   * its holders change.
   */
  readonly wait: WaitQueue['wait']
  /** Calls a listener whenever `wait` would call `ready` again. */
  readonly watch: WaitQueue['watch']
  /** Returns true if a wait that has ended at `endedMs` should go on, because the gateway group is switching heads. */
  isSwitching?(endedMs: number): boolean
}

/** The served head, with the inputs that move it. */
export interface Head extends HeadView {
  /** The newest head of this gateway's own replicas, which may not be served yet (`local-head.ts`). */
  readonly local: HeadView
  isReady(): boolean
  /** Returns for how long a node has had a block that is not served. */
  lagMs(): number
  /** Recomputes the head from the masters' current reports. */
  refresh(): void
  /**
   * Handles an input that may move the head, such as a replica's status report.
   *
   * @param feed the feed of the member that the input concerns
   */
  take(input: FeedInput, feed?: string): void
  /** Handles a head move that a member has read from its feed. */
  takeMove(move: HeadMove, feed: string): void
  close(): void
}

/**
 * The masters' reports on their nodes. `feed` names the feed that the masters read, to which the position in
 * `read` refers.
 */
export type NodeReports = NodesView & { readonly feed: string | undefined }

export interface HeadDeps extends FeedViewDeps, FinalityCheckDeps {
  /** When the served head may come from a node instead of the replicas (`--follow-node`). */
  readonly followNode: FollowPolicy
  /** Saves each head on disk. Undefined if the gateway has no directory to write to. */
  readonly durableHead?: DurableHead | undefined
  /** Returns the masters' reports, given the served feed. */
  readonly nodes: (feed?: string) => NodeReports
  /** Returns how many calls would be in flight at a node if it served this gateway's recent requests. */
  readonly load: () => number
  /** Called with each new served head. */
  readonly moved: (head: DecidedHead) => void
  /** Called with each head move of the served feed. */
  readonly learn?: (move: HeadMove) => void
}

/** Creates the `Head` of a standalone gateway. */
export function createHead(nonce: number, deps: HeadDeps): Head {
  const waits = createWaitQueue(deps.clock)
  const current = new CurrentHead(deps)
  const follow = new FollowNode(deps.followNode)

  let feed: string | undefined
  /** The newest head, with its feed position. It is served once it is on disk. */
  let chosen: DecidedHead | undefined
  /**
   * How often the head has returned to a feed that had lost its newest records. Such a feed reuses positions.
   * So, as in a group, heads are served under an *index*: the position prefixed with this count, which keeps
   * rising.
   */
  let switches = 0

  const indexed = <T extends { readonly position: number }>(one: T): T =>
    switches === 0 ? one : { ...one, position: indexOf(switches, one.position) }
  const holdersAt = (head: DecidedHead) => holdersOf(view.state, withinFeed(head))
  const serve = (head: DecidedHead): void => {
    if (current.set(head, holdersAt(head))) waits.wake()
  }

  /**
   * Returns the head that follows `previous`, which may be `previous` itself. Normally `follow` chooses
   * between the replicas' head and a node's. But if the feed has lost the records of `previous`, and has
   * since reached the same height again, the head returns to that feed.
   */
  const next = (previous: DecidedHead, replicas: ReplicasView): DecidedHead => {
    const feedHead = replicas.head
    const hasTruncatedFeedCaughtUp =
      hasLostHead(view.state, previous) && feedHead !== undefined && isAsHigh(feedHead, previous)
    if (!hasTruncatedFeedCaughtUp) return follow.next(previous, replicas)

    // Rejoin the feed, unless it has finalized another block at the same height.
    const { number, hash } = previous.finalized
    if (feedHead.finalized.number === number && feedHead.finalized.hash !== hash) return previous

    switches++
    return feedHead
  }

  /** Returns the first head of this run, which must not be below the head that the previous run saved. */
  const first = (replicas: ReplicasView): DecidedHead | undefined => {
    // Continue the indexes of the previous run, because the filter and paging cursors that callers hold
    // contain them.
    const restored = deps.durableHead?.restored(feed)
    if (restored) switches = switchesOf(restored)
    const known = restored && withinFeed(restored)
    current.finality.expect(known)

    const head = follow.first(known, replicas, true)
    if (head === undefined || known === undefined || isNodeHead(head)) return head

    // `follow.first` has chosen the replicas' head without checking that it may follow the saved one, which
    // the feed may have lost meanwhile. `next` checks that.
    return next(known, replicas)
  }

  const refresh = (): void => {
    const stall = view.held()
    deps.conditions.set('gateway/head-stalled', stall !== undefined, stall)

    // Choose the next head from the reports of the replicas and the nodes.
    const nodes = deps.nodes()
    feed ??= nodes.feed
    follow.observe(nodes, chosen)
    const replicas = view.replicas(deps.load())
    const previous = chosen
    chosen = previous ? next(previous, replicas) : first(replicas)
    const newHead = chosen !== undefined && chosen !== previous ? indexed(chosen) : undefined

    if (feed && deps.durableHead) {
      // Serve a new head only once it is on disk, so that a restart cannot go back behind it. Meanwhile, update
      // the holders of the served one.
      if (newHead) deps.durableHead.save({ ...newHead, feed }, () => serve(newHead))
      if (current.head) serve(current.head)
    } else {
      // Serve a new head at once. If there is none, update the holders of the served one.
      const head = newHead ?? current.head
      if (head) serve(head)
    }

    current.reportLoss(chosen !== undefined && hasLostHead(view.state, chosen))
    current.reportSource(follow, replicas)
    local.changed()
  }

  const view = createFeedView(nonce, deps, refresh)
  const local = createLocalHead(
    () => {
      const own = replicasHead(view.state)
      return own && indexed(own)
    },
    holdersAt,
    deps.clock,
  )

  return {
    bind: (_arrivedMs, minBlock, burst) => bindTo(current.head, minBlock, burst),
    served: () => current.head,
    holders: () => current.holders,
    outages: current.outages,
    isReady: () => current.holders.length > 0,
    local,
    lagMs: () => follow.lagMs(),
    refresh,
    take(input, inputFeed) {
      feed = inputFeed ?? feed
      view.take(input)
    },
    takeMove: (move) => deps.learn?.(indexed(move)),
    wait: waits.wait,
    watch: waits.watch,
    close: view.close,
  }
}

/** Returns true if none of the head, safe and finalized blocks of `head` is lower than that of `other`. */
function isAsHigh(head: DecidedHead, other: DecidedHead): boolean {
  return objectionByNumbers(other, head) === undefined && head.safe.number >= other.safe.number
}

/**
 * Returns the head at which to serve a request, or undefined if no head has reached `minBlock`.
 *
 * The requests that were read together from one connection form a *burst*. They share the head that the first
 * of them got, if it is high enough. Any other request gets `allowed`, the head that may be served now.
 */
export function bindTo(
  allowed: DecidedHead | undefined,
  minBlock: number,
  burst: Burst | undefined,
): DecidedHead | undefined {
  if (burst?.head !== undefined && burst.head.head.number >= minBlock) return burst.head
  if (allowed === undefined || allowed.head.number < minBlock) return undefined

  if (burst !== undefined) burst.head = allowed
  return allowed
}

/** Holds the served head and its holders, and notifies the rest of the gateway when the head changes. */
export class CurrentHead<H extends DecidedHead = DecidedHead> {
  head: H | undefined
  holders: readonly string[] = []
  readonly outages = new Outages()
  readonly finality: FinalityCheck

  readonly #deps: HeadDeps
  /** True once replicas have served the newest block of the nodes. */
  #wasCurrent = false

  constructor(deps: HeadDeps) {
    this.finality = new FinalityCheck(deps)
    this.#deps = deps
  }

  /**
   * Updates the head and its holders, and returns whether either changed. It is called after each status
   * report of a replica, and most of those change nothing.
   */
  set(head: H, streams: readonly Entry[]): boolean {
    const { clock, metrics, log, moved } = this.#deps
    const before = this.head
    const holders = streams.map(([address]) => address)
    if (head === before && areEqual(holders, this.holders)) return false

    // If none of the previous holders remains, the new ones may follow another chain. Have `finality` verify
    // that their chain contains the finalized block that was served.
    if (before && !holders.some((one) => this.holders.includes(one))) this.finality.expect(before)

    this.head = head
    if (!areEqual(holders, this.holders)) this.holders = holders
    this.outages.update(streams, clock.nowMs())
    metrics.routableReplicas.set(groupsOf(streams).size)
    if (before !== undefined && sameHead(head, before)) return true

    countMove(metrics, log, before?.head, head.head)
    moved(head)
    this.finality.check(head, holders[0])
    return true
  }

  /** Updates the condition for a head that the feed has lost. A node head has a condition of its own. */
  reportLoss(isLost: boolean): void {
    this.#deps.conditions.set('feed/truncated', isLost && !isNodeHead(this.head), {
      block: this.head?.head.number,
    })
  }

  /**
   * Updates two conditions. `gateway/following-node` is set while a node head is served that no replica has.
   * `gateway/head-held` is set while the head should have followed a node, but `--follow-node` forbids that,
   * either always or at the current load.
   */
  reportSource(follow: FollowNode, { load, isDisputed }: ReplicasView): void {
    const { conditions, followNode } = this.#deps
    const { head, holders } = this
    const fields = { block: head?.head.number }

    // Note when replicas first serve a head beyond which no available node has a block.
    this.#wasCurrent ||=
      head !== undefined && holders.length > 0 && follow.isPossible() && !follow.hasLater(head)

    // Until the replicas have first caught up, following the node is expected: when a whole cluster starts,
    // the node is ahead of them.
    const isFollowing = isNodeHead(head) && holders.length === 0
    if (isFollowing && !this.#wasCurrent) conditions.expect('gateway/following-node', fields)
    else conditions.set('gateway/following-node', isFollowing, fields)

    // Do not blame `--follow-node` while members claim different heads for one feed position (`isDisputed`).
    const isForbidden = followNode === 'never' || (followNode === 'auto' && load > follow.loadMax())
    const isHeld = isForbidden && head !== undefined && !isDisputed && follow.isOverdue(head)

    conditions.set(
      'gateway/head-held',
      isHeld,
      isHeld ? { followNode, load: Math.ceil(load), loadMax: follow.loadMax() } : {},
    )
  }
}

function areEqual(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((address, i) => address === b[i])
}

/** Updates the metrics for a new head, and logs a move to a lower block. */
function countMove(metrics: GatewayMetrics, log: Logger, from: BlockRef | undefined, to: BlockRef): void {
  metrics.headUpdates.add(1)
  metrics.head.set(to.number)
  if (from === undefined || to.number >= from.number) return

  metrics.headRollbacks.add(1)
  log.warn('served head moved to a lower block: reorg to a shorter branch after the hold-back period', {
    from: from.number,
    to: to.number,
  })
}
