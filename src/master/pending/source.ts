/**
 * Relays the node's pending transactions to subscribed gateways, each at its own pace. A gateway wants them
 * in one of two *forms*: as hashes, or as full transactions.
 *
 * The master listens while any gateway is subscribed and for ten minutes afterwards, and buffers the newest
 * transactions so that a slow or restarted gateway misses none. Likewise, it asks the node for full
 * transactions only while a gateway wants them, and for ten minutes afterwards. Looking them up by hash later
 * would not work, because the node drops a transaction that has been replaced.
 */
import type { Hex } from '#base/lib/bytes.ts'
import type { PendingFollower, PendingReader, PendingSource } from '#cluster/link/server-deps.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import {
  PENDING_BATCH_MAX,
  type PendingForm,
  type PendingTransaction,
} from '#cluster/link/codec/master-status.ts'
import { RecentTransactions } from '#cluster/link/recent-transactions.ts'
import { masterLimits } from '#master/limits.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { ListenPending } from './listen.ts'

const KEPT_MAX = masterLimits.recentPendingTransactionsMax.value
const BATCH_INTERVAL_MS = 10
/** A batch ends with the transaction that takes it over this size. */
const BATCH_CHARACTERS_MAX = 256 * 1024
/**
 * How long pending transactions and an unused subscription are kept. It equals the lifetime of an unpolled
 * filter.
 */
export const PENDING_TTL_MS = 10 * 60_000
/** How long a replaced subscription stays open, for the notifications that are still on their way. */
const OVERLAP_MS = 1_000

interface Announced {
  readonly hash: Hex
  readonly atMs: number
  json?: string | undefined
}

/** A subscribed gateway. */
interface Follower {
  readonly reader: PendingReader
  form: PendingForm
  /** The offset of the next transaction that it is sent. */
  cursor: number
  /** True once it has been sent the empty batch that confirms that the master listens for its form. */
  isConfirmed: boolean
}

/** A subscription at the node. It is active once the node has accepted it. */
interface Subscription {
  readonly form: PendingForm
  readonly stop: AbortController
  isActive: boolean
}

/**
 * The change from one subscription to another. Both run for a moment, so their transactions must be
 * deduplicated.
 */
interface Overlap {
  readonly old: Subscription
  /** The transactions that have been relayed during the overlap. */
  readonly reported: Set<Hex>
  /**
   * The transactions that the old subscription delivered after the new one began. They are relayed at the
   * end, unless the new one has delivered them too.
   */
  readonly late: Announced[]
}

interface SourceDeps {
  readonly clock: Clock
  readonly random: Pick<Random, 'unit'>
  readonly metrics: MasterMetrics
}

type Spawn = (task: (signal: AbortSignal) => Promise<void>) => void

/**
 * Creates the source of pending transactions that gateways subscribe to. It starts `listen` on demand.
 *
 * @param spawn runs a task until its signal is aborted
 */
export function createPendingSource(listen: ListenPending, deps: SourceDeps, spawn: Spawn): PendingSource {
  return new Relay(listen, deps, spawn)
}

class Relay implements PendingSource {
  readonly #listen: ListenPending
  readonly #deps: SourceDeps
  readonly #spawn: Spawn

  /** A random ID of this process's sequence of transactions, to which the offsets refer. */
  readonly #stream: number
  readonly #followers = new Set<Follower>()
  readonly #recent = new RecentTransactions<Announced>(KEPT_MAX)

  /** The forms in demand. A form that no follower wants any more maps to the timer that will remove it. */
  readonly #demand = new Map<PendingForm, Timer | undefined>()
  #subscription: Subscription | undefined
  #overlap: Overlap | undefined
  #batchTimer: Timer | undefined

  constructor(listen: ListenPending, deps: SourceDeps, spawn: Spawn) {
    this.#listen = listen
    this.#deps = deps
    this.#spawn = spawn
    this.#stream = Math.floor(deps.random.unit() * 2 ** 32)
  }

  follow(reader: PendingReader, form: PendingForm): PendingFollower {
    // Start the follower at the oldest transaction that has not expired.
    const sinceMs = this.#deps.clock.nowMs() - PENDING_TTL_MS
    const recent = this.#recent.from(this.#recent.end - KEPT_MAX).filter(({ atMs }) => atMs >= sinceMs)
    const follower = { reader, form, cursor: this.#recent.end - recent.length, isConfirmed: false }

    const want = (wanted: PendingForm): void => {
      follower.form = wanted
      follower.isConfirmed = false
      this.#updateDemand()
      this.#flush()
    }
    const stop = (): void => {
      if (this.#followers.delete(follower)) this.#updateDemand()
    }

    this.#followers.add(follower)
    want(form)
    return { want, stop }
  }

  /** Updates the forms in demand after a follower has come, gone or changed its form. */
  #updateDemand(): void {
    for (const form of ['hash', 'full'] as const) {
      const timer = this.#demand.get(form)
      if ([...this.#followers].some((follower) => follower.form === form)) {
        timer?.cancel()
        this.#demand.set(form, undefined)
      } else if (this.#demand.has(form) && timer === undefined) {
        const expire = (): void => {
          this.#demand.delete(form)
          this.#resubscribe()
        }
        this.#demand.set(form, this.#deps.clock.after(PENDING_TTL_MS, expire))
      }
    }

    this.#resubscribe()
  }

  /** Returns the form to subscribe to. Full transactions also satisfy a demand for hashes. */
  #wantedForm(): PendingForm | undefined {
    if (this.#demand.has('full')) return 'full'
    return this.#demand.has('hash') ? 'hash' : undefined
  }

  /** Makes the subscription at the node match the demand. */
  #resubscribe(): void {
    const form = this.#wantedForm()
    const old = this.#subscription
    if (form === old?.form) return

    this.#endOverlap()
    if (form === undefined) {
      old?.stop.abort()
      this.#subscription = undefined
      return this.#recent.clear()
    }

    const subscription: Subscription = { form, stop: new AbortController(), isActive: false }
    const overlap = old && { old, reported: new Set<Hex>(), late: [] }
    this.#subscription = subscription
    this.#overlap = overlap

    const onSubscribed = (): void => {
      subscription.isActive = true
      if (overlap) {
        this.#deps.clock.after(OVERLAP_MS, () => {
          if (this.#overlap === overlap) this.#endOverlap()
        })
      }
      this.#flush()
    }
    const onTransaction = (hash: Hex, json?: string): void =>
      this.#receive(subscription, { hash, json, atMs: this.#deps.clock.nowMs() })

    this.#spawn((signal) =>
      this.#listen({ form, onSubscribed, onTransaction }, anySignal(signal, subscription.stop.signal)),
    )
  }

  #receive(from: Subscription, announced: Announced): void {
    const overlap = this.#overlap
    if (from.stop.signal.aborted || overlap?.reported.has(announced.hash)) return

    // Hold back what the old subscription delivers once the new one is active.
    if (from === overlap?.old && this.#subscription?.isActive) {
      overlap.late.push(announced)
      return
    }

    // Bound `reported` while the node has not accepted the new subscription, which may take long. It is safe
    // to forget the older entries, because that subscription can repeat only the last few transactions.
    if (overlap?.reported.size === KEPT_MAX && !this.#subscription?.isActive) overlap.reported.clear()
    overlap?.reported.add(announced.hash)
    this.#add(announced)
  }

  /** Stops the old subscription, and relays the transactions that only it has delivered. */
  #endOverlap(): void {
    const overlap = this.#overlap
    this.#overlap = undefined
    if (overlap === undefined) return

    overlap.old.stop.abort()
    for (const announced of overlap.late) {
      if (!overlap.reported.has(announced.hash)) this.#add(announced)
    }
  }

  #add(announced: Announced): void {
    this.#deps.metrics.pendingTransactions.add(1)
    this.#recent.add(announced)
    if (this.#recent.end % PENDING_BATCH_MAX === 0) this.#flush()
    else this.#flushLater()
  }

  #flushLater(): void {
    if (this.#batchTimer !== undefined) return
    this.#batchTimer = this.#deps.clock.after(BATCH_INTERVAL_MS, () => {
      this.#batchTimer = undefined
      this.#flush()
    })
  }

  #flush(): void {
    for (const follower of this.#followers) {
      if (!this.#send(follower)) this.#flushLater()
    }
  }

  /** Sends a follower what it lacks. Returns false if it cannot take all of it now. */
  #send(follower: Follower): boolean {
    // Skip the transactions that have left the buffer.
    const missed = Math.max(0, this.#recent.start - follower.cursor)
    if (missed > 0) this.#deps.metrics.pendingTransactionsDropped.add(missed)
    follower.cursor += missed

    const send = (transactions: readonly PendingTransaction[]): boolean =>
      follower.reader.onTransactions({ stream: this.#stream, offset: follower.cursor, transactions })
    while (follower.cursor < this.#recent.end) {
      const batch = this.#batchFor(follower)
      if (!send(batch)) return false
      follower.cursor += batch.length
    }

    // Confirm the follower's form with an empty batch, once a subscription for it is active.
    const isActive = this.#subscription?.isActive || (follower.form === 'hash' && this.#overlap?.old.isActive)
    if (follower.isConfirmed || !isActive) return true
    follower.isConfirmed = send([])
    return follower.isConfirmed
  }

  #batchFor({ cursor, form }: Follower): PendingTransaction[] {
    const nowMs = this.#deps.clock.nowMs()
    const batch: PendingTransaction[] = []
    let characters = 0

    for (const { hash, atMs, json } of this.#recent.from(cursor, PENDING_BATCH_MAX)) {
      const ageMs = Math.floor(nowMs - atMs)
      const isFull = form === 'full' && json !== undefined
      batch.push(isFull ? { hash, ageMs, json } : { hash, ageMs })

      if (isFull) characters += json.length
      if (characters > BATCH_CHARACTERS_MAX) break
    }
    return batch
  }
}
