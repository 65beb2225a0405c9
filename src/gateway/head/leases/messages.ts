/**
 * Messages of the read lease protocol between the gateways of a group and their coordinator. No rule relies
 * on ordering or on reliable delivery. Rule numbers such as A7 refer to README.md.
 *
 * A *term* is one gateway's time as the coordinator. While the head is *open*, the coordinator issues leases
 * on it, with which gateways *bind* requests to that head as their `latest`. While it is *closing*, the
 * coordinator waits for those leases to end, so that it can open the next head. It has the *authority* to do
 * so while every voter has promised not to start a term.
 */
import {
  compareHeads,
  type DecidedHead,
  fallsShortOf,
  isNodeHead,
  NO_ROLLBACKS,
} from '#ethereum/chain/block/decided-head.ts'

/**
 * A head of one of the group's feeds. Its `position` is an index (see `indexOf`), which also orders heads of
 * different feeds.
 */
export interface GroupHead extends DecidedHead {
  /** `CLUSTER/GENERATION` */
  readonly feed: string
}

/**
 * The range of indexes for each feed. It is enough for 100 records per second over 30 years (9.5e10), and
 * leaves room for 2^53 / 1e11 = 90,000 *feed switches*, in which the group moves to another feed.
 */
const POSITIONS_PER_FEED = 1e11

/**
 * Packs the pair (feed switches so far, feed position) into one number. Before the first switch it equals the
 * feed position.
 */
export function indexOf(switches: number, feedPosition: number): number {
  return switches * POSITIONS_PER_FEED + feedPosition
}

/** Returns the number of feed switches in a head's index. */
export function switchesOf({ position }: DecidedHead): number {
  return Math.floor(position / POSITIONS_PER_FEED)
}

/** Returns the feed position in a head's index. */
export function feedPositionOf({ position }: DecidedHead): number {
  return position % POSITIONS_PER_FEED
}

/** Replaces the index of a head by its feed position. */
export function withinFeed(head: DecidedHead): DecidedHead {
  return { ...head, position: feedPositionOf(head) }
}

/** Returns a head without the name of its feed, as a standalone gateway serves it. */
export function withoutFeed({ feed: _feed, ...head }: GroupHead): DecidedHead {
  return head
}

/**
 * Returns true if `a` is later than `b`. It compares the position, then the `step`, which orders the node
 * heads that follow one position, and then the block number, because a head can be corrected at the same
 * position.
 */
export function isLater(a: DecidedHead, b: DecidedHead): boolean {
  return (compareHeads(a, b) || a.head.number - b.head.number) > 0
}

/** Returns the latest of these heads, or the first of those that are equally late. */
export function latest(first: GroupHead, ...others: readonly (GroupHead | undefined)[]): GroupHead {
  return others.reduce<GroupHead>((best, one) => (one && isLater(one, best) ? one : best), first)
}

/**
 * Returns a head that is not older than any of these, which may come from different terms (T4).
 *
 * That is normally the one with the latest index. But a coordinator that could not read the feed may have
 * opened a node head at an earlier position. Such a head can win only if its head and finalized blocks are
 * not lower. It wins if its finalized block is higher, or if its head or safe block is higher and no reorg in
 * `rollbacks` explains that (`fallsShortOf`). It is then moved to the latest position, with a `step` that
 * sorts it after the head there.
 */
export function mergeHeads(
  first: GroupHead,
  others: readonly (GroupHead | undefined)[],
  rollbacks = NO_ROLLBACKS,
): GroupHead {
  const last = latest(first, ...others)
  const mayBeNewer = (one: GroupHead): boolean =>
    isNodeHead(one) &&
    one.position < last.position &&
    switchesOf(one) === switchesOf(last) &&
    one.head.number >= last.head.number &&
    one.finalized.number >= last.finalized.number &&
    (one.finalized.number > last.finalized.number || fallsShortOf(withinFeed(one), last, rollbacks))

  const moved = [first, ...others].map((one) => {
    if (one === undefined || !mayBeNewer(one)) return undefined
    return { ...one, position: last.position, step: Math.max(one.step ?? 0, (last.step ?? 0) + 1) }
  })
  return latest(last, ...moved)
}

/** Returns `head`, unless `floor` has a later index. Then it merges the two. */
export function raiseTo(head: GroupHead, floor: GroupHead): GroupHead {
  return isLater(floor, head) ? mergeHeads(floor, [head]) : head
}

/** One phase of a coordinator's term. In even steps the head is open, and in odd steps it is closing. */
export interface Round {
  readonly term: number
  readonly step: number
}

/**
 * Orders two rounds by term, then by step. The result is negative if `a` is earlier, and 0 if they are equal.
 */
export function compareRounds(a: Round, b: Round): number {
  return a.term - b.term || a.step - b.step
}

export type ToCoordinator =
  /** Requests a lease. In a closing round it also confirms that the gateway has stopped binding requests. */
  | { readonly kind: 'request'; readonly round: Round; readonly nonce: number }
  | Report
  /** The gateway is leaving, and will never bind a request again. */
  | { readonly kind: 'leave' }

/** The reply to `requestReport`. It also requests a lease. */
export interface Report {
  readonly kind: 'report'
  readonly round: Round
  readonly nonce: number
  /** The head of a lease that has not expired. */
  readonly valid: GroupHead | undefined
  /** The latest head that this gateway ever held a lease on. */
  readonly high: GroupHead | undefined
}

export type ToHolder =
  | Lease
  /** Stop binding: the head is about to move to `target`. */
  | { readonly kind: 'close'; readonly round: Round; readonly target: GroupHead }
  /** A new coordinator requests a report. */
  | { readonly kind: 'requestReport'; readonly round: Round }

export interface Lease {
  readonly kind: 'lease'
  readonly round: Round
  readonly head: GroupHead
  /**
   * Nonce of the request that this lease fulfils, or 0 if the gateway has not requested it. Such a lease
   * allows no responses, and only lets the gateway notify its subscribers of the head.
   */
  readonly nonce: number
  /** Lease duration, measured from when that request was sent. */
  readonly forMs: number
}

/**
 * One *incarnation* of a gateway: one run of its process. Its id is its `--id`, a slash and a suffix that no
 * other incarnation has.
 */
export interface Peer {
  readonly id: string
  readonly address: string
}

/**
 * Returns true if `id` is the incarnation `earlier`, or a later one that has restored its *hard state*, the
 * election state on its disk (A7). The ids of such incarnations differ only in the number after the last dot.
 */
export function continues(id: string, earlier: string): boolean {
  const startsOf = (one: string): number => Number(one.slice(one.lastIndexOf('.') + 1))
  return id === earlier || (startsOf(id) > startsOf(earlier) && durableIdOf(id) === durableIdOf(earlier))
}

/** Returns the part of an id that stays the same when a gateway restarts with its hard state. */
export function durableIdOf(id: string): string {
  return id.replace(/\.\d+$/, '')
}

/** The coordinator's periodic request for a promise. It is sent even without authority. */
export interface Heartbeat {
  readonly kind: 'heartbeat'
  readonly term: number
  readonly coordinator: Peer
  /** A reading of the coordinator's clock. */
  readonly sentMs: number
  /** The longest round trip between the coordinator and a voter, from which all gateways derive their timers. */
  readonly roundTripMs: number
  /** Some of the voters whose promise the coordinator lacks. Empty while it has authority. */
  readonly missing: readonly string[]
}

/** A voter's promise to start no term within `forMs` of the heartbeat that was sent at `sentMs`. */
export interface TermPromise {
  readonly kind: 'promise'
  readonly term: number
  readonly sentMs: number
  readonly forMs: number
}

/**
 * A voter's notice that neither it nor a later incarnation will start a term, so `term` no longer needs its
 * promise (A8).
 */
export interface Withdrawal {
  readonly kind: 'withdrawal'
  readonly term: number
}
