/**
 * Tracks the transactions that this gateway has accepted: those that are still pending, and the most recently
 * replaced or dropped ones. Their count, size and age are bounded. A private transaction is visible only to
 * the caller that sent it.
 */
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Place } from './signed.ts'

const WAITING_MAX = gatewayLimits.trackedTransactionsMax.value
const BYTES_MAX = gatewayLimits.trackedTransactionsBytesMax.value
const AGE_MS_MAX = gatewayLimits.trackedTransactionTtlMs.value
/** Replaced and dropped transactions that drover_transactionStatus remembers. */
export const ENDED_MAX = 4_096

export type Lane = 'public' | 'private'

interface Accepted {
  readonly hash: string
  readonly place: Place | undefined
  readonly lane: Lane
  readonly client: ClientKey
}

export interface Waiting extends Accepted {
  readonly status: 'pending'
  readonly raw: string
  readonly sinceMs: number
  sentMs: number
  /** The error message, if the last broadcast was rejected. */
  refusal: string | undefined
}

interface Ended extends Accepted {
  readonly status: 'replaced' | 'dropped'
  readonly replacedBy?: string | undefined
}

export class Ledger {
  readonly #clock: Clock
  /** This map and the next are keyed by hash, oldest first. */
  readonly #waiting = new Map<string, Waiting>()
  readonly #ended = new Map<string, Ended>()
  readonly #byPlace = new Map<string, Waiting>()
  #bytes = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get count(): number {
    return this.#waiting.size
  }

  /**
   * Adds a transaction. It replaces an earlier one with the same sender and nonce, whether public or private.
   */
  accept(accepted: Accepted, raw: string): void {
    const { hash, place, lane } = accepted
    // Any caller can resend a public transaction. That must not change its owner or revive a replaced one.
    const known = this.#waiting.get(hash) ?? this.#ended.get(hash)
    if (known?.lane === 'public' && known.status !== 'dropped' && known.client !== accepted.client) return
    const nowMs = this.#clock.nowMs()
    const one: Waiting = {
      ...accepted,
      raw,
      status: 'pending',
      sinceMs: nowMs,
      sentMs: nowMs,
      refusal: undefined,
    }
    this.#remove(hash)
    this.#ended.delete(hash)
    const rival = place && this.#byPlace.get(keyOf(place))
    if (rival !== undefined)
      this.end(rival.hash, 'replaced', lane === 'public' || rival.lane === lane ? hash : undefined)
    if (place !== undefined) this.#byPlace.set(keyOf(place), one)
    this.#waiting.set(hash, one)
    this.#bytes += raw.length
    this.#trim()
  }

  /** Marks a pending transaction as finished. An included one is forgotten, because replicas can serve it. */
  end(hash: string, status: Ended['status'] | 'included', replacedBy?: string): void {
    const one = this.#remove(hash)
    if (one === undefined || status === 'included') return
    const { place, lane, client } = one
    this.#ended.set(hash, { hash, place, lane, client, status, replacedBy })
    if (this.#ended.size > ENDED_MAX) this.#ended.delete(this.#ended.keys().next().value as string)
  }

  waiting(): Waiting[] {
    this.#trim()
    return [...this.#waiting.values()]
  }

  find(hash: string, client: ClientKey): Waiting | Ended | undefined {
    const one = this.#waiting.get(hash) ?? this.#ended.get(hash)
    return one && isShown(one, client) ? one : undefined
  }

  /**
   * Returns the first nonce from `nonce` on that has no pending transaction. A rejected transaction leaves
   * its nonce free.
   */
  nextNonce({ from, nonce }: Place, client: ClientKey): number {
    let next = nonce
    for (; Number.isSafeInteger(next); next++) {
      const one = this.#byPlace.get(keyOf({ from, nonce: next }))
      if (one === undefined || one.refusal !== undefined || !isShown(one, client)) break
    }
    return next
  }

  #remove(hash: string): Waiting | undefined {
    const one = this.#waiting.get(hash)
    this.#waiting.delete(hash)
    this.#bytes -= one?.raw.length ?? 0
    if (one?.place !== undefined) this.#byPlace.delete(keyOf(one.place))
    return one
  }

  #trim(): void {
    for (const { hash, sinceMs } of this.#waiting.values()) {
      if (this.#clock.nowMs() - sinceMs <= AGE_MS_MAX) break
      this.end(hash, 'dropped')
    }
    while (this.#waiting.size > WAITING_MAX || this.#bytes > BYTES_MAX)
      this.end(this.#ofGreediest().hash, 'dropped')
  }

  /** Returns the oldest transaction of the caller that uses the largest share of the two limits. */
  #ofGreediest(): Waiting {
    const shares = [...Map.groupBy(this.#waiting.values(), ({ client }) => client).values()].map((own) => ({
      oldest: own[0] as Waiting,
      share: own.reduce((sum, { raw }) => sum + 1 / WAITING_MAX + raw.length / BYTES_MAX, 0),
    }))
    return shares.reduce((a, b) => (b.share > a.share ? b : a)).oldest
  }
}

function keyOf({ from, nonce }: Place): string {
  return `${from} ${nonce}`
}

function isShown(one: Accepted, client: ClientKey): boolean {
  return one.lane === 'public' || one.client === client
}
