/**
 * Tracks the transactions that this gateway has accepted: those that are still pending, and the most recently
 * replaced or dropped ones. Their count, size and age are bounded. A *private* transaction was sent to
 * private relays instead of the nodes, and is visible only to the caller that sent it.
 */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock } from '#base/io/clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { SenderNonce } from '#cluster/link/codec/sent-transactions.ts'

/** The limits on the count, total size and age of the pending transactions. */
const PENDING_MAX = gatewayLimits.trackedTransactionsMax.value
const BYTES_MAX = gatewayLimits.trackedTransactionsBytesMax.value
const AGE_MS_MAX = gatewayLimits.trackedTransactionTtlMs.value
/** Replaced and dropped transactions that drover_transactionStatus remembers. */
export const ENDED_MAX = 4_096

export type Visibility = 'public' | 'private'

interface Accepted {
  readonly hash: string
  readonly senderNonce: SenderNonce | undefined
  /** Whether the transaction was sent to the nodes (`public`) or to the relays (`private`). */
  readonly lane: Visibility
  readonly callerKey: CallerKey
}

export interface PendingEntry extends Accepted {
  readonly status: 'pending'
  readonly raw: string
  /** When it was accepted. */
  readonly sinceMs: number
  /** When it was last broadcast. */
  sentMs: number
  /** When this process last looked for it in the pools. */
  checkedMs?: number
  /** The error message, if the last broadcast was rejected. */
  rejection: string | undefined
}

interface FinishedEntry extends Accepted {
  readonly status: 'replaced' | 'dropped'
  readonly replacedBy?: string | undefined
}

/** An update of a tracker, as data that can be sent to the gateway's other workers. */
export type TrackerChange =
  | { readonly kind: 'accept'; readonly accepted: Accepted; readonly raw: string; readonly ageMs?: number }
  | {
      readonly kind: 'end'
      readonly hash: string
      readonly status: FinishedEntry['status'] | 'included'
      readonly replacedBy?: string | undefined
    }
  | { readonly kind: 'rebroadcast'; readonly hash: string; readonly rejection: string | undefined }

/** A tracker and the way to change it. The workers of one gateway each have a copy, and apply the same changes. */
export interface Tracking {
  readonly tracker: TransactionTracker
  /** Applies a change. With several workers, it resolves once a `sync` in any of them would find the change. */
  readonly commit: (change: TrackerChange) => Promise<void> | void
  /** Resolves once this copy has all changes that were committed before the call. Absent with a single process. */
  readonly sync?: (() => Promise<void>) | undefined
}

/** Holds the accepted transactions by hash, and by sender and nonce. */
export class TransactionTracker {
  readonly #clock: Clock
  /** This map and the next are keyed by hash, oldest first. */
  readonly #pending = new Map<string, PendingEntry>()
  readonly #ended = new Map<string, FinishedEntry>()
  /** The pending transactions by sender, and then by nonce. */
  readonly #bySender = new Map<string, Map<number, PendingEntry>>()
  #bytes = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get count(): number {
    this.#trim()
    return this.#pending.size
  }

  apply(change: TrackerChange): void {
    if (change.kind === 'accept') return this.accept(change.accepted, change.raw, change.ageMs)
    if (change.kind === 'end') return this.#end(change.hash, change.status, change.replacedBy)

    const one = this.#pending.get(change.hash)
    if (one !== undefined) one.rejection = change.rejection
  }

  /** Returns the changes that turn an empty tracker into a copy of this one. */
  dump(): TrackerChange[] {
    const nowMs = this.#clock.nowMs()
    const pending = this.pending().flatMap((one): TrackerChange[] => [
      { kind: 'accept', accepted: acceptedOf(one), raw: one.raw, ageMs: nowMs - one.sinceMs },
      { kind: 'rebroadcast', hash: one.hash, rejection: one.rejection },
    ])
    const ended = [...this.#ended.values()].flatMap((one): TrackerChange[] => [
      { kind: 'accept', accepted: acceptedOf(one), raw: '' },
      { kind: 'end', hash: one.hash, status: one.status, replacedBy: one.replacedBy },
    ])
    return [...ended, ...pending]
  }

  /**
   * Adds a transaction. It replaces an earlier one with the same sender and nonce, whether public or private.
   */
  accept(accepted: Accepted, raw: string, ageMs = 0): void {
    const { hash, senderNonce, lane } = accepted

    // Ignore a public transaction that another caller resends. That must not change its owner or revive a replaced one.
    const known = this.#pending.get(hash) ?? this.#ended.get(hash)
    if (known?.lane === 'public' && known.status !== 'dropped' && known.callerKey !== accepted.callerKey)
      return

    const nowMs = this.#clock.nowMs()
    const one: PendingEntry = {
      ...accepted,
      raw,
      status: 'pending',
      sinceMs: nowMs - ageMs,
      sentMs: nowMs,
      rejection: undefined,
    }
    this.#remove(hash)
    this.#ended.delete(hash)

    // End an earlier transaction with this nonce. The status of a public one must not reveal a private replacement.
    const replaced = senderNonce && this.pendingAt(senderNonce)
    if (replaced !== undefined) {
      const mayNameReplacement = lane === 'public' || replaced.lane === lane
      this.#end(replaced.hash, 'replaced', mayNameReplacement ? hash : undefined)
    }

    if (senderNonce !== undefined) {
      const own = this.#bySender.get(senderNonce.from) ?? new Map<number, PendingEntry>()
      this.#bySender.set(senderNonce.from, own.set(senderNonce.nonce, one))
    }
    this.#pending.set(hash, one)
    this.#bytes += raw.length
    this.#trim()
  }

  /** Marks a pending transaction as finished. An included one is forgotten, because replicas can serve it. */
  #end(hash: string, status: FinishedEntry['status'] | 'included', replacedBy?: string): void {
    const one = this.#remove(hash)
    if (one === undefined || status === 'included') return

    const { senderNonce, lane, callerKey } = one
    this.#ended.set(hash, { hash, senderNonce, lane, callerKey, status, replacedBy })
    if (this.#ended.size > ENDED_MAX) this.#ended.delete(this.#ended.keys().next().value as string)
  }

  pending(): PendingEntry[] {
    this.#trim()
    return [...this.#pending.values()]
  }

  /** Returns the entry of a transaction, or undefined if it is not tracked or is private to another caller. */
  find(hash: string, callerKey: CallerKey): PendingEntry | FinishedEntry | undefined {
    this.#trim()
    const one = this.#pending.get(hash) ?? this.#ended.get(hash)
    return one && isVisibleTo(one, callerKey) ? one : undefined
  }

  pendingAt({ from, nonce }: SenderNonce): PendingEntry | undefined {
    return this.#bySender.get(from)?.get(nonce)
  }

  /** Returns the pending transactions of a sender, in no particular order. */
  pendingFrom(from: string): PendingEntry[] {
    this.#trim()
    return [...(this.#bySender.get(from)?.values() ?? [])]
  }

  /**
   * Returns the first nonce from `nonce` on that has no pending transaction. A rejected transaction leaves
   * its nonce free.
   */
  nextNonce({ from, nonce }: SenderNonce, callerKey: CallerKey): number {
    this.#trim()
    let next = nonce
    for (; Number.isSafeInteger(next); next++) {
      const one = this.pendingAt({ from, nonce: next })
      if (one === undefined || one.rejection !== undefined || !isVisibleTo(one, callerKey)) break
    }
    return next
  }

  #remove(hash: string): PendingEntry | undefined {
    const one = this.#pending.get(hash)
    this.#pending.delete(hash)
    this.#bytes -= one?.raw.length ?? 0
    if (one?.senderNonce === undefined) return one

    const own = this.#bySender.get(one.senderNonce.from)
    own?.delete(one.senderNonce.nonce)
    if (own?.size === 0) this.#bySender.delete(one.senderNonce.from)
    return one
  }

  /** Drops the transactions that are too old, and then others until the tracker is within its limits. */
  #trim(): void {
    for (const { hash, sinceMs } of this.#pending.values()) {
      if (this.#clock.nowMs() - sinceMs <= AGE_MS_MAX) break
      this.#end(hash, 'dropped')
    }

    while (this.#pending.size > PENDING_MAX || this.#bytes > BYTES_MAX)
      this.#end(this.#evictionCandidate().hash, 'dropped')
  }

  /** Returns the oldest transaction of the caller that uses the largest share of the two limits. */
  #evictionCandidate(): PendingEntry {
    const byCaller = Map.groupBy(this.#pending.values(), ({ callerKey }) => callerKey)
    const shares = [...byCaller.values()].map((own) => ({
      oldest: own[0] as PendingEntry,
      share: own.reduce((sum, { raw }) => sum + 1 / PENDING_MAX + raw.length / BYTES_MAX, 0),
    }))
    return shares.reduce((a, b) => (b.share > a.share ? b : a)).oldest
  }
}

function acceptedOf({ hash, senderNonce, lane, callerKey }: Accepted): Accepted {
  return { hash, senderNonce, lane, callerKey }
}

function isVisibleTo(one: Accepted, callerKey: CallerKey): boolean {
  return one.lane === 'public' || one.callerKey === callerKey
}
