/**
 * Chooses the head of a gateway that belongs to no group: the head that its replicas have, or else a node's
 * (`machine/follow-node.ts`). It needs no lease, because one thread chooses it for all workers.
 */
import { type DecidedHead, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import { ChosenHead, type HeadChooser, type HeadDeps } from './chosen-head.ts'
import { createFeedView } from './feed-view.ts'
import { indexOf, switchesOf, withinFeed, withoutFeed } from './leases/messages.ts'
import { objectionByNumbers } from './leases/succession.ts'
import { FollowNode, type ReplicasView } from './machine/follow-node.ts'
import { hasLostHead } from './machine/served-head.ts'
import { holdersOf } from './machine/streams.ts'

/** @param nonce a random number that identifies this run's requests for the end of the feed */
export function createStandaloneHead(nonce: number, deps: HeadDeps): HeadChooser {
  const current = new ChosenHead(deps)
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

  const indexed = (head: DecidedHead): DecidedHead =>
    switches === 0 ? head : { ...head, position: indexOf(switches, head.position) }
  const serve = (head: DecidedHead): void => {
    const isNew = head !== current.head
    current.set(head, holdersOf(view.state, withinFeed(head)))
    if (isNew) deps.publish()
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

    // Drop the name of the feed, because workers take a head that has one for a group's.
    const known = restored && withinFeed(withoutFeed(restored))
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
  }

  const view = createFeedView(nonce, deps, refresh)

  return {
    state: () => ({ head: current.head }),
    served: () => current.head,
    isReady: () => current.holders.length > 0,
    lagMs: () => follow.lagMs(),
    refresh,
    take(input, inputFeed) {
      feed = inputFeed ?? feed
      view.take(input)
    },
    close: view.close,
  }
}

/** Returns true if none of the head, safe and finalized blocks of `head` is lower than that of `other`. */
function isAsHigh(head: DecidedHead, other: DecidedHead): boolean {
  return objectionByNumbers(other, head) === undefined && head.safe.number >= other.safe.number
}
