/**
 * Tracks the feeds that a gateway group can serve. Each feed with a connected member has a *view*, which
 * derives that feed's head from the members' reports. The group serves one feed, and can *switch* to another.
 *
 * The heads returned here have an *index* in place of their position: the feed position, prefixed with the
 * number of switches so far. A *head move* lists the blocks that one new head removes and adds. The *parts*
 * of the chain that a replica may store are the state, and the transactions with their receipts and logs.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { covers, type NeededPart, unionOf } from '#ethereum/chain/part.ts'
import type { Random } from '#base/io/random.ts'
import { type Rollbacks, sameHead } from '#ethereum/chain/block/decided-head.ts'
import { type GroupHead, indexOf, switchesOf, withinFeed } from '#gateway/head/leases/messages.ts'
import {
  countHoldingReplicas,
  hasLostHead,
  hasReachedEnd,
  servedHead,
} from '#gateway/head/machine/served-head.ts'
import { type Entry, holdersOf, partOf } from '#gateway/head/machine/streams.ts'
import { createFeedView, type FeedInput, type FeedView, type FeedViewDeps } from '#gateway/head/feed-view.ts'
import type { ServableFeed } from './codec.ts'
import type { FeedSummary } from '#gateway/head/group-status.ts'
import type { HeadDeps } from '#gateway/head/chosen-head.ts'
import { FollowNode, type ReplicasView } from '#gateway/head/machine/follow-node.ts'

/** Recent head moves kept per feed, so that subscribers can be notified after a switch to that feed. */
const STANDBY_HEADS_MAX = blocksLasting(5 * 60_000)

/** Parses a name of the form `CLUSTER/GENERATION` or `CLUSTER/GENERATION@ID`. */
export function parseFeedName(feed: string): { readonly cluster: string; readonly generation: number } {
  const slash = feed.lastIndexOf('/')
  return { cluster: feed.slice(0, slash), generation: Number.parseInt(feed.slice(slash + 1), 10) }
}

type Deps = FeedViewDeps & Pick<HeadDeps, 'followNode'> & { readonly random: Random }

/** What a feed without connected members offers. */
const NO_REPLICAS = { head: undefined, hold: () => false, isDisputed: false }

export class Feeds {
  readonly follow: FollowNode
  readonly #feeds = new Map<string, { readonly view: FeedView; readonly moves: HeadMove[] }>()

  readonly #deps: Deps
  readonly #changed: () => void
  /** The parts of the chain that this gateway has served so far. */
  #servedPart: NeededPart = 'headers'

  constructor(deps: Deps, changed: () => void) {
    this.#deps = deps
    this.#changed = changed
    this.follow = new FollowNode(deps.followNode)
  }

  /** Applies an input to the view of a feed, and drops that view once the feed has no members. */
  take(input: FeedInput, feed: string): void {
    const { view } = this.#open(feed)
    view.take(input)

    if (view.state.streams.size > 0) return
    view.close()
    this.#feeds.delete(feed)
  }

  /**
   * Buffers a head move, so that after a feed switch subscribers are notified of the heads that the new feed
   * had in the meantime.
   */
  keepMove(move: HeadMove, feed: string): void {
    const { moves } = this.#open(feed)
    if (move.position > (moves.at(-1)?.position ?? -1)) moves.push(move)
    if (moves.length > STANDBY_HEADS_MAX) moves.shift()
  }

  /** Returns the buffered head moves of a feed, oldest first. */
  moves(feed: string): readonly HeadMove[] {
    return this.#feeds.get(feed)?.moves ?? []
  }

  /**
   * Returns the head that enough replicas of the feed have, indexed for the given number of feed switches.
   */
  ready(feed: string, switches: number, headOf = servedHead): GroupHead | undefined {
    const state = this.#feeds.get(feed)?.view.state
    const head = state && headOf(state)
    return head && { ...head, feed, position: indexOf(switches, head.position) }
  }

  /** Returns the head that a standalone gateway would serve from the feed of `known`, which the group has reached. */
  own(known: GroupHead | undefined): GroupHead | undefined {
    if (known !== undefined) return this.ready(known.feed, switchesOf(known))

    // No feed has been served yet, so take the oldest generation that has a head.
    const first = this.summaries().find(({ head }) => head !== null)
    return first && this.ready(first.feed, 0)
  }

  /**
   * Returns the head to serve after `served`, from its feed or from a node.
   *
   * @param load how many calls would be in flight at a node if it served the group's requests
   */
  next(served: GroupHead, load: number): GroupHead {
    const next = this.follow.next(withinFeed(served), this.replicas(served.feed, load))
    return { ...next, feed: served.feed, position: indexOf(switchesOf(served), next.position) }
  }

  /**
   * Returns the head with which to begin serving a feed, from its replicas or from a node. It is not older
   * than any that was served from this feed before, such as `known`. Returns undefined if there is no such
   * head yet.
   */
  first(feed: string, known: GroupHead | undefined): GroupHead | undefined {
    const head = this.follow.first(
      known && withinFeed(known),
      this.replicas(feed, 0),
      this.hasReachedEnd(feed),
    )

    return head && { ...head, feed, position: indexOf(known ? switchesOf(known) : 0, head.position) }
  }

  /** Returns what the replicas of a feed offer, for the choice between them and the nodes. */
  replicas(feed: string, load: number): ReplicasView {
    return this.#feeds.get(feed)?.view.replicas(load) ?? { ...NO_REPLICAS, load }
  }

  /**
   * Returns the summary of the reorgs that have lowered the head of a feed, if `head` is the one that its
   * replicas have now.
   */
  rollbacksAt(head: GroupHead | undefined): Rollbacks | undefined {
    if (head === undefined) return undefined

    const { head: own, rollbacks } = this.replicas(head.feed, 0)
    return own && sameHead(own, withinFeed(head)) ? rollbacks : undefined
  }

  /**
   * Returns true if the feed has lost the record of this head (see `hasLostHead`). Call it only on the
   * coordinator, because the views of other gateways may have missed a head that was served after they read
   * the feed's end.
   */
  hasLost(served: GroupHead): boolean {
    const state = this.#feeds.get(served.feed)?.view.state
    return state !== undefined && hasLostHead(state, withinFeed(served))
  }

  /** Returns the replicas that can serve a head, with one entry for each of their RPC threads. */
  holders(head: GroupHead): readonly Entry[] {
    const state = this.#feeds.get(head.feed)?.view.state
    return state === undefined ? [] : holdersOf(state, withinFeed(head))
  }

  /**
   * Requests the end of each feed again. From now on, `hasReachedEnd` refers to the new responses, and
   * `first` waits for the heads that the nodes have now.
   */
  readEndsAgain(): void {
    this.follow.forgetBound()
    for (const { view } of this.#feeds.values()) view.take({ kind: 'readEnd', nonce: this.#nonce() })
  }

  /**
   * Updates the condition for a stalled head.
   *
   * @param served the served feed; undefined before the first head, when any feed counts
   */
  reportStall(served: string | undefined): void {
    const feeds = served === undefined ? [...this.#feeds.keys()] : [served]
    const [stall] = feeds.flatMap((feed) => this.#feeds.get(feed)?.view.held() ?? [])
    this.#deps.conditions.set('gateway/head-stalled', stall !== undefined, stall)
  }

  /** Returns true if the head of a feed's replicas has reached the end of that feed, as it was last read. */
  hasReachedEnd(feed: string): boolean {
    const state = this.#feeds.get(feed)?.view.state
    return state !== undefined && hasReachedEnd(state)
  }

  /** Summarizes each feed, oldest generation first. */
  summaries(): FeedSummary[] {
    return Array.from(this.#feeds, ([feed, { view }]) => ({
      feed,
      head: servedHead(view.state)?.head.number ?? null,
      replicas: countHoldingReplicas(view.state),
    })).sort((a, b) => parseFeedName(a.feed).generation - parseFeedName(b.feed).generation)
  }

  /**
   * Records which parts of the chain these replicas hold. From now on, a feed is servable only if it has
   * those parts too.
   */
  noteServed(holders: readonly Entry[]): void {
    this.#servedPart = unionOf(this.#servedPart, partOf(holders))
  }

  /** Returns the feeds whose head is on replicas for every part of the chain that this gateway has served. */
  servable(): ServableFeed[] {
    const servable: ServableFeed[] = []
    for (const [feed, { view }] of this.#feeds) {
      const head = servedHead(view.state)
      if (head === undefined) continue

      const holders = holdersOf(view.state, head)
      if (holders.length > 0 && covers(partOf(holders), this.#servedPart))
        servable.push({ feed, head: head.head.number })
    }
    return servable
  }

  close(): void {
    for (const { view } of this.#feeds.values()) view.close()
  }

  /** Returns the view and the buffered moves of a feed, and creates them if the feed is new. */
  #open(feed: string) {
    const known = this.#feeds.get(feed) ?? {
      view: createFeedView(this.#nonce(), this.#deps, this.#changed),
      moves: [],
    }
    this.#feeds.set(feed, known)
    return known
  }

  #nonce(): number {
    return Math.floor(this.#deps.random.unit() * 2 ** 32)
  }
}
