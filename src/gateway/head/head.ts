/**
 * The served head, and the *binding* of requests to it, which makes it the `latest` of all their calls. A gateway's
 * main thread chooses the head (`chosen-head.ts`), and its workers use it through the interfaces here
 * (`threads/worker-head.ts`).
 *
 * The *holders* of a head are the replica *streams* that can serve it. A replica has one stream for each RPC
 * thread. A *head move* lists the blocks that one new head on the feed removes and adds.
 */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { GroupStatus } from './group-status.ts'
import type { FeedInput } from './feed-view.ts'
import type { GroupHead } from './leases/messages.ts'
import type { Outages } from './outages.ts'
import type { WaitQueue } from './waits.ts'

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
   * Returns the newest head that this worker has served. Other workers and gateways may have moved past it, so
   * do not bind requests to it.
   */
  served(): DecidedHead | undefined
  /**
   * Returns the addresses of the streams that can serve the served head. It returns the same array until they
   * change.
   */
  holders(): readonly string[]
  readonly outages: Pick<Outages, 'sinceMs' | 'lastHeldMs'>
  /** Returns the time since the last read lease arrived. It is 0 outside a gateway group. */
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

/** What each thread of a gateway derives from the statuses on its own links. */
export interface HeadTracker extends Pick<HeadView, 'served'> {
  isReady(): boolean
  /** Returns for how long a node has had a block that is not served. */
  lagMs(): number
  /** Recomputes the head from the masters' current reports. */
  refresh(): void
  /**
   * Handles an input that may move the head or change its holders, such as a replica's status report.
   *
   * @param feed the feed of the member that the input concerns
   */
  take(input: FeedInput, feed?: string): void
  close(): void
}

/** The served head in a worker. */
export interface Head extends HeadView, HeadTracker {
  /** The newest head of this gateway's own replicas, which may not be served yet (`local-head.ts`). */
  readonly local: HeadView
  /** Handles a head move that a member has read from its feed. */
  takeMove(move: HeadMove, feed: string): void
}

/** What a worker knows of its gateway's group. */
export interface GroupView {
  /**
   * Returns a head that the group is known to have reached, even before the first lease. The replicas' head
   * is no substitute, because the group may have stalled below their finalized block.
   */
  lastKnown(): GroupHead | undefined
  status(): GroupStatus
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
