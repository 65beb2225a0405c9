/**
 * A gateway's side of the flip: it holds a read grant, and binds requests to the granted head (rules G1 to G5 in
 * README.md). All times are readings of this gateway's monotonic clock.
 */
import { sameHead } from '#chain/block/decided-head.ts'
import {
  compareRounds,
  type FrontHead,
  type Grant,
  type Round,
  type ToCoordinator,
  type ToHolder,
} from './messages.ts'

/** The grant for an older ask allows nothing. */
const ASKS_KEPT = 16

export interface Holder {
  round: Round
  /** The head of the newest grant, also when that grant is over. */
  head: FrontHead | undefined
  untilMs: number
  /** Of the newest ask. */
  nonce: number
  asks: readonly { readonly nonce: number; readonly sentMs: number }[]
}

export function createHolder(): Holder {
  return { round: { term: 0, step: 0 }, head: undefined, untilMs: -Infinity, nonce: 0, asks: [] }
}

/**
 * G1 and G2. The head at which a request may be answered; undefined if the request must wait for a grant.
 * @param arrivedMs any reading of the clock that was made after the request had been read from its socket
 */
export function bind(holder: Holder, arrivedMs: number): FrontHead | undefined {
  return arrivedMs < holder.untilMs ? holder.head : undefined
}

export function ask(holder: Holder, nowMs: number): ToCoordinator & { kind: 'ask' } {
  const nonce = ++holder.nonce
  holder.asks = [...holder.asks.slice(1 - ASKS_KEPT), { nonce, sentMs: nowMs }]
  return { kind: 'ask', round: holder.round, nonce }
}

/** Ends the grant, and those that are on their way. */
export function renounce(holder: Holder): void {
  holder.untilMs = -Infinity
  holder.asks = []
}

/** @returns the reply, if the message needs one */
export function stepHolder(holder: Holder, message: ToHolder, nowMs: number): ToCoordinator | undefined {
  if (compareRounds(message.round, holder.round) < 0) return undefined
  holder.round = message.round
  switch (message.kind) {
    case 'grant':
      takeGrant(holder, message)
      return undefined
    case 'close':
      holder.untilMs = -Infinity // only a grant opens it again
      return ask(holder, nowMs)
    case 'take':
      return { ...ask(holder, nowMs), kind: 'report', valid: bind(holder, nowMs), high: holder.head }
  }
}

function takeGrant(holder: Holder, { head, nonce, forMs }: Grant): void {
  if (holder.head === undefined || !sameHead(holder.head, head)) {
    holder.head = head
    holder.untilMs = -Infinity
  }
  // Not from its arrival: a grant that lay in a buffer during a pause must be over when it is read.
  const asked = holder.asks.find((one) => one.nonce === nonce)
  if (asked !== undefined) holder.untilMs = Math.max(holder.untilMs, asked.sentMs + forMs)
}
