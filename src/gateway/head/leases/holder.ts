/**
 * State machine of one gateway in the read lease protocol (rules G1 to G6 in README.md). The gateway holds a
 * lease on its group's head, and *binds* requests to that head, which makes it their `latest`. All times are
 * readings of this gateway's monotonic clock.
 *
 * Before the coordinator moves to another head, it recalls the leases with a `close` message that names that
 * head. A *term* is one gateway's time as the coordinator. Each message has a *round*: the term, and a step
 * that grows whenever the coordinator recalls the leases or issues them again.
 */
import { sameHead } from '#ethereum/chain/block/decided-head.ts'
import {
  compareRounds,
  type GroupHead,
  type Lease,
  type Round,
  type ToCoordinator,
  type ToHolder,
} from './messages.ts'

/** Number of lease requests to remember. A lease for an older request is ignored. */
const REQUESTS_KEPT = 16

export interface Holder {
  round: Round
  /** The head of the newest lease, even if that lease has expired. */
  head: GroupHead | undefined
  /** When the lease expires. */
  untilMs: number
  /**
   * An upper bound for the heads that the term of `round` may lease. It is the head of the last lease or
   * `close`, and is undefined after a lease of zero length. While this gateway is a voter, the coordinator
   * leases no later head before this gateway has replied to a `close` for it (G6 and C8). The next term can
   * therefore start at this head without going backwards (T3).
   */
  ceiling: { readonly head: GroupHead; readonly round: Round } | undefined
  /** Nonce of the newest lease request. */
  nonce: number
  /** The latest lease requests, with the time at which each was sent. */
  requests: readonly { readonly nonce: number; readonly sentMs: number }[]
}

/** Creates the state of a gateway that holds no lease yet. */
export function createHolder(): Holder {
  return {
    round: { term: 0, step: 0 },
    head: undefined,
    untilMs: -Infinity,
    ceiling: undefined,
    nonce: 0,
    requests: [],
  }
}

/**
 * Returns the head at which a request may be served, or undefined if it must wait for a lease (G1 and G2).
 *
 * @param arrivedMs any clock reading taken after the request was read from its socket
 */
export function bind(holder: Holder, arrivedMs: number): GroupHead | undefined {
  return arrivedMs < holder.untilMs ? holder.head : undefined
}

/**
 * Returns an upper bound for every head that was leased in a term that has ended, if this gateway knows one (T3).
 *
 * @param votingSince a round of that term from which this gateway was a voter until the end
 */
export function ceilingOf({ ceiling }: Holder, votingSince: Round): GroupHead | undefined {
  const isValid = ceiling?.round.term === votingSince.term && ceiling.round.step >= votingSince.step
  return isValid ? ceiling.head : undefined
}

/** Builds a lease request and records its send time, from which the lease will be measured (G3). */
export function requestLease(holder: Holder, nowMs: number): ToCoordinator & { kind: 'request' } {
  const nonce = ++holder.nonce
  holder.requests = [...holder.requests.slice(1 - REQUESTS_KEPT), { nonce, sentMs: nowMs }]
  return { kind: 'request', round: holder.round, nonce }
}

/** Gives up the current lease and any that are still in transit. */
export function releaseLeases(holder: Holder): void {
  holder.untilMs = -Infinity
  holder.requests = []
}

/**
 * Applies a message from the coordinator to the holder state, in place. Messages of earlier rounds are
 * ignored.
 *
 * @returns the reply, if the message needs one
 */
export function stepHolder(holder: Holder, message: ToHolder, nowMs: number): ToCoordinator | undefined {
  if (compareRounds(message.round, holder.round) < 0) return undefined

  holder.round = message.round
  switch (message.kind) {
    case 'lease':
      acceptLease(holder, message)
      return undefined
    case 'close':
      holder.untilMs = -Infinity // only a new lease allows binding again
      holder.ceiling &&= { head: message.target, round: message.round }
      return requestLease(holder, nowMs)
    case 'requestReport':
      // Tell a new coordinator the head of an unexpired lease (`valid`), and the latest head ever leased
      // (`high`).
      return { ...requestLease(holder, nowMs), kind: 'report', valid: bind(holder, nowMs), high: holder.head }
  }
}

/** Adopts a lease's head, and extends the time for binding if the lease answers a remembered request. */
function acceptLease(holder: Holder, { round, head, nonce, forMs }: Lease): void {
  holder.ceiling = forMs > 0 ? { head, round } : undefined
  if (holder.head === undefined || !sameHead(holder.head, head)) {
    holder.head = head
    holder.untilMs = -Infinity
  }

  // Measure from the request, not from arrival: a lease that sat in a buffer during a pause must be expired
  // when it is read.
  const request = holder.requests.find((one) => one.nonce === nonce)
  if (request !== undefined) holder.untilMs = Math.max(holder.untilMs, request.sentMs + forMs)
}
