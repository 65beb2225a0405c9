/**
 * `newPendingTransactions` subscriptions. Each subscriber is a *reader* of one *form*: hashes or full
 * transactions. Transactions are sent in order, as they arrive. Full ones that a master did not supply are
 * fetched first, with bounded concurrency. If too many wait for that, the newest are dropped and counted.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { Broadcast, type OwnerQueue } from '#ethereum/rpc/subscriptions/broadcast.ts'
import type { PendingEvents, PendingReader } from '#ethereum/rpc/subscriptions/pending-events.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PendingForm } from '#cluster/link/codec/master-status.ts'
import { FORWARD_CONCURRENCY, gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { FetchPendingTransactions } from './full-transactions.ts'
import type { Announced, Pending } from './pending.ts'

const WAITING_MAX = gatewayLimits.pendingTransactionsMax.value
const LOOK_UP_MS_MAX = gatewayLimits.headWaitMaxMs.value

interface Reader extends PendingReader {
  /** When it subscribed. It receives no transaction that was announced earlier. */
  readonly sinceMs: number
  /** The queue of the reader's notifications. Undefined once the reader is closed. */
  queue: OwnerQueue<Reader, number> | undefined
}

export function createPendingEvents(deps: {
  readonly pending: Pick<Pending, 'subscribe' | 'whenStarted'>
  readonly objects: FetchPendingTransactions
  readonly budget?: MemoryBudget | undefined
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}): PendingEvents {
  const { pending, objects, clock, metrics } = deps

  const readers = { hash: new Set<Reader>(), full: new Set<Reader>() }
  /** The transactions whose full form is still to be fetched, in order. */
  const waiting: Announced[] = []
  let isLookingUp = false
  const unsubscribe = { hash: (): void => {}, full: (): void => {} }

  const broadcast = new Broadcast<Reader, number>(
    clock,
    {
      queueOf: ({ queue }) => queue,
      deliver: ({ notify }, result) => notify(result),
      onOverflow: ({ onLost }) => onLost('slow'),
    },
    deps.budget,
  )

  /**
   * Notifies the readers of one form, each only of the transactions announced since it subscribed. Older ones
   * arrive too, because a master first replays its recent transactions.
   */
  const notifyAll = (form: PendingForm, transactions: readonly { atMs: number; json: string }[]): void => {
    const events = transactions.map(({ atMs, json }) => ({ result: utf8(json), at: atMs }))
    const oldestMs = Math.min(...events.map(({ at }) => at))
    const all = [...readers[form]]

    // Most readers subscribed before all these transactions, and share one list of events.
    const earlyReaders = all.filter(({ sinceMs }) => sinceMs <= oldestMs)
    broadcast.publish(earlyReaders, events)

    for (const reader of all) {
      if (reader.sinceMs <= oldestMs) continue

      const laterEvents = events.filter(({ at }) => at >= reader.sinceMs)
      broadcast.publish([reader], laterEvents)
    }
  }

  /** Fetches the waiting transactions in batches, and notifies the readers in order. Only one such loop runs. */
  const lookUp = async (): Promise<void> => {
    if (isLookingUp) return
    isLookingUp = true

    while (waiting.length > 0) {
      const batch = waiting.splice(0, FORWARD_CONCURRENCY)
      const limits = {
        untilMs: clock.nowMs() + LOOK_UP_MS_MAX,
        caller: { signal: new AbortController().signal, isShared: true },
      }
      const found = readers.full.size === 0 ? [] : await objects(batch, limits)

      for (const [i, json] of found.entries()) {
        if (json === null) metrics.pendingTransactionsDropped.add(1)
        else if (json !== undefined) notifyAll('full', [{ atMs: (batch[i] as Announced).atMs, json }])
      }
    }

    isLookingUp = false
  }

  const onAnnounced = {
    hash: (announced: readonly Announced[]): void =>
      notifyAll(
        'hash',
        announced.map(({ hash, atMs }) => ({ atMs, json: `"${hash}"` })),
      ),
    full(announced: readonly Announced[]): void {
      // Skip the transactions that predate every reader. A master has only replayed them, and fetching them
      // would delay the new ones.
      let firstMs = Number.POSITIVE_INFINITY
      for (const { sinceMs } of readers.full) firstMs = Math.min(firstMs, sinceMs)
      const due = announced.filter(({ atMs }) => atMs >= firstMs)

      // Notify at once if the masters have supplied all of them, and no earlier ones are being fetched.
      const supplied: { atMs: number; json: string }[] = []
      for (const { atMs, json } of due) if (json !== undefined) supplied.push({ atMs, json })
      if (!isLookingUp && supplied.length === due.length) return notifyAll('full', supplied)

      for (const one of due) waiting.push(one)
      metrics.pendingTransactionsDropped.add(waiting.splice(WAITING_MAX).length)
      void lookUp()
    },
  }

  return {
    whenActive: pending.whenStarted,
    open(form, consumer) {
      const queue = broadcast.queueOf(consumer.owner ?? consumer)
      const reader: Reader = { ...consumer, sinceMs: clock.nowMs(), queue }
      if (readers[form].size === 0) unsubscribe[form] = pending.subscribe(form, onAnnounced[form])
      readers[form].add(reader)

      return () => {
        reader.queue = undefined
        readers[form].delete(reader)
        if (readers[form].size === 0) unsubscribe[form]()
      }
    },
  }
}
