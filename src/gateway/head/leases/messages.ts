/** What the gateways of one front and their coordinator tell each other. No rule relies on order or delivery. */
import type { DecidedHead } from '#chain/block/decided-head.ts'

/** A head of one of the front's feeds. Its `position` is an index, which also orders heads of different feeds. */
export interface FrontHead extends DecidedHead {
  /** `CLUSTER/GENERATION` */
  readonly feed: string
}

/** Enough for 100 records a second over 30 years, and for 90,000 switches. */
const POSITIONS_PER_FEED = 1e11

/** The pair (switches so far, feed position) as one number. Before the first switch it is the feed position. */
export function indexOf(switches: number, feedPosition: number): number {
  return switches * POSITIONS_PER_FEED + feedPosition
}

export function switchesOf({ position }: DecidedHead): number {
  return Math.floor(position / POSITIONS_PER_FEED)
}

export function feedPositionOf({ position }: DecidedHead): number {
  return position % POSITIONS_PER_FEED
}

/** Replicas with `--serve verified` may name a higher block at the same position. */
export function isLater(a: DecidedHead, b: DecidedHead): boolean {
  return (a.position - b.position || a.head.number - b.head.number) > 0
}

export function latest(first: FrontHead, ...others: readonly (FrontHead | undefined)[]): FrontHead {
  return others.reduce<FrontHead>((best, one) => (one && isLater(one, best) ? one : best), first)
}

/** Within a coordinator's term, even steps are open and odd steps are closing. */
export interface Round {
  readonly term: number
  readonly step: number
}

export function compareRounds(a: Round, b: Round): number {
  return a.term - b.term || a.step - b.step
}

export type ToCoordinator =
  /** Asks for a grant. In a closing round it also says that the gateway has stopped binding. */
  | { readonly kind: 'ask'; readonly round: Round; readonly nonce: number }
  | Report
  /** The gateway will never bind again. */
  | { readonly kind: 'leave' }

/** The answer to `take`. It asks for a grant too. */
export interface Report {
  readonly kind: 'report'
  readonly round: Round
  readonly nonce: number
  /** The head of a grant that has not run out. */
  readonly valid: FrontHead | undefined
  /** The latest head that was ever granted to this gateway. */
  readonly high: FrontHead | undefined
}

export type ToHolder =
  | Grant
  /** Stop binding: the head is about to move. */
  | { readonly kind: 'close'; readonly round: Round }
  /** A new coordinator wants a report. */
  | { readonly kind: 'take'; readonly round: Round }

export interface Grant {
  readonly kind: 'grant'
  readonly round: Round
  readonly head: FrontHead
  /** Of the ask that it answers. With 0 it allows no answer, and only moves subscriptions. */
  readonly nonce: number
  /** Counted from the sending of that ask. */
  readonly forMs: number
}
