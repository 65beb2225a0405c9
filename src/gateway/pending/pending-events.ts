/**
 * `newPendingTransactions` subscriptions. Hashes are sent as they arrive. Full transactions are fetched
 * first, in order and with bounded concurrency; in a flood, the excess is dropped and counted.
 */
import { Broadcast, type OwnerQueue } from '#rpc/subscriptions/broadcast.ts'
import type { PendingEvents, PendingReader } from '#rpc/subscriptions/pending-events.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import { FORWARD_CONCURRENCY, gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { FetchPendingTransactions } from './full-transactions.ts'
import type { Announced, Pending } from './pending.ts'

const WAITING_MAX = gatewayLimits.pendingLookupsMax.value
const LOOK_UP_MS_MAX = gatewayLimits.headWaitMaxMs.value

interface Reader extends PendingReader {
  readonly sinceMs: number
  /** Undefined once the reader is closed. */
  line: OwnerQueue<Reader, undefined> | undefined
}

export function createPendingEvents(deps: {
  readonly pending: Pick<Pending, 'subscribe' | 'whenStarted'>
  readonly objects: FetchPendingTransactions
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}): PendingEvents {
  const { pending, objects, clock, metrics } = deps
  const readers = { hash: new Set<Reader>(), full: new Set<Reader>() }
  let waiting: Announced[] = []
  let isLookingUp = false
  let unsubscribe = (): void => {}

  const broadcast = new Broadcast<Reader, undefined>(clock, {
    queueOf: ({ line }) => line,
    deliver: ({ notify }, result) => notify(result),
    onOverflow: ({ onLost }) => onLost('behind'),
  })
  /**
   * Notifies the readers of one transaction. A master first replays older transactions, which new readers
   * must not receive.
   */
  const notifyAll = (form: keyof typeof readers, { atMs }: Announced, json: string): void => {
    const due = [...readers[form]].filter(({ sinceMs }) => atMs >= sinceMs)
    broadcast.publish(due, utf8(json), undefined)
  }
  const lookUp = async (): Promise<void> => {
    if (isLookingUp) return
    isLookingUp = true
    while (waiting.length > 0) {
      const some = waiting.splice(0, FORWARD_CONCURRENCY)
      const limits = {
        untilMs: clock.nowMs() + LOOK_UP_MS_MAX,
        caller: { signal: new AbortController().signal, isShared: true },
      }
      const found = readers.full.size === 0 ? [] : await objects(some, limits)
      for (const [i, json] of found.entries())
        if (json === null) metrics.pendingTransactionsDropped.add(1)
        else if (json !== undefined) notifyAll('full', some[i] as Announced, json)
    }
    isLookingUp = false
  }
  const onAnnounced = (announced: readonly Announced[]): void => {
    if (readers.hash.size > 0) for (const one of announced) notifyAll('hash', one, JSON.stringify(one.hash))
    if (readers.full.size === 0) return
    waiting.push(...announced)
    metrics.pendingTransactionsDropped.add(waiting.splice(WAITING_MAX).length)
    void lookUp()
  }
  return {
    whenActive: pending.whenStarted,
    open(form, consumer) {
      const line = broadcast.queueOf(consumer.owner ?? consumer)
      const reader: Reader = { ...consumer, sinceMs: clock.nowMs(), line }
      if (readers.hash.size + readers.full.size === 0) unsubscribe = pending.subscribe(onAnnounced)
      readers[form].add(reader)
      return () => {
        reader.line = undefined
        readers[form].delete(reader)
        if (readers.hash.size + readers.full.size === 0) unsubscribe()
      }
    },
  }
}
