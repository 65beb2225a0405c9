/**
 * The cluster's stream of pending transactions: the announcements of all masters' nodes,
 * deduplicated. The gateway subscribes at the masters only while a subscription or a filter needs them. Links
 * carry full transactions only while one of those wants them; `full-transactions.ts` fetches any that are missing.
 *
 * Each master numbers its announcements. That sequence is its *stream*, and an announcement's number is its
 * *offset*. Gateways receive the streams in different orders, so a *position* that is valid at every gateway
 * consists of one offset in each stream. A transaction precedes a position if any of its announcements does.
 */
import { LRUCache } from 'lru-cache'
import type { Hex } from '#base/lib/bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Clock } from '#base/io/clock.ts'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import type { PendingBatch, PendingForm } from '#cluster/link/codec/master-status.ts'
import type { StreamOffsets } from '#cluster/link/filter-records.ts'
import { RecentTransactions } from '#cluster/link/recent-transactions.ts'
import { pendingObject } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { isResponsive } from '#gateway/routing/members.ts'
import { createAnnouncements } from './announcements.ts'

const KEPT_MAX = gatewayLimits.pendingTransactionsMax.value
/** The estimated memory of a buffered transaction, without its JSON. */
const ANNOUNCED_BYTES = 512
const FILTER_TIMEOUT_MS = gatewayLimits.filterTimeoutMs.value
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Polling interval while waiting for each master to confirm the subscription. */
const POLL_INTERVAL_MS = 5
/** The number of streams that are remembered. A master begins a new stream at each start. */
const STREAMS_MAX = 64

export interface Announced {
  readonly hash: Hex
  /** When the first node announced it, by this gateway's clock. */
  readonly atMs: number
  /** The master of that node. */
  readonly by: Link
  /** Each stream that has it, with its offset there. */
  readonly offsets: [stream: number, offset: number][]
  /** The full transaction, if the master has sent it and it is still buffered. */
  json?: string | undefined
}

export interface Pending {
  /**
   * Subscribes to pending transactions until the returned function is called. A subscriber without a callback is a
   * filter. Transactions are then buffered for as long as it may go unpolled, within the memory budget.
   */
  subscribe(form: PendingForm, onAnnounced?: (announced: readonly Announced[]) => void): () => void
  /**
   * Resolves when every master has started reporting, or has had half a second to do so. Returns undefined if
   * there is nothing to wait for.
   */
  whenStarted(): Promise<void> | undefined
  /**
   * Returns the number of transactions announced since the first subscription, which is the cursor after the
   * newest one.
   */
  end(): number
  /** Returns the buffered transactions from this cursor on. */
  from(cursor: number): readonly Announced[]
  /**
   * Returns the position after all buffered transactions, and not before `from`.
   *
   * @param left the newest buffered transactions, which must stay after the position because they are not
   * delivered yet
   */
  position(from: StreamOffsets, left?: readonly Announced[]): StreamOffsets
  /** Returns true if a responsive master has not yet sent all its announcements up to this position. */
  isBehind(position: StreamOffsets): boolean
  /** Registers a connected master. Called at least once for each link. */
  linked(link: Link): void
  /** Handles a master's announcements. An empty batch confirms the subscription. */
  receive(link: Link, batch: PendingBatch): void
  lost(link: Link): void
}

export function createPending(deps: {
  readonly budget?: MemoryBudget | undefined
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}): Pending {
  const { budget = FIXED_BUDGET, clock, metrics } = deps

  /** For each master, until when callers wait for it to start reporting. */
  const masters = new Map<Link, number>()
  const subscribers = new Set<(announced: readonly Announced[]) => void>()
  let announcements = createAnnouncements<Link, Announced>(KEPT_MAX)
  /** The subscribers without a callback. They are only counted, so that they cost nothing for each transaction. */
  let filters = 0
  const hasSubscribers = (): boolean => subscribers.size + filters > 0
  const kept = new RecentTransactions<Announced>(KEPT_MAX, {
    countMax: Math.floor(budget.retainedBytesMax / ANNOUNCED_BYTES),
    isWanted: ({ atMs }) => filters > 0 && clock.nowMs() - atMs < FILTER_TIMEOUT_MS,
  })
  /** The master of each stream, and the offset up to which the stream was received. */
  const streams = new LRUCache<number, { readonly by: Link; readonly end: number }>({ max: STREAMS_MAX })
  let fullSubscribers = 0
  let wanted: PendingForm | 'none' = 'none'

  const neededForm = (): PendingForm | 'none' => {
    if (fullSubscribers > 0) return 'full'
    return hasSubscribers() ? 'hash' : 'none'
  }

  /** Changes the subscription at all masters, if the subscribers now need another form. */
  const updateWanted = (): void => {
    const form = neededForm()
    if (form === wanted) return

    wanted = form
    for (const link of masters.keys()) {
      masters.set(link, clock.nowMs() + WAIT_MS)
      link.wantPending(form)
    }
  }

  const isStarting = (): boolean => hasSubscribers() && clock.nowMs() < Math.max(...masters.values())
  const waitUntilStarted = async (): Promise<void> => {
    const untilMs = clock.nowMs() + WAIT_MS
    while (isStarting() && clock.nowMs() < untilMs) await clock.sleep(POLL_INTERVAL_MS)
  }

  return {
    subscribe(form, onAnnounced) {
      // Wrap the callback, so that each subscription has its own entry even if two share a callback.
      const subscriber = (announced: readonly Announced[]): void => onAnnounced?.(announced)
      let isOpen = true
      if (onAnnounced === undefined) filters++
      else subscribers.add(subscriber)
      if (form === 'full') fullSubscribers++
      updateWanted()

      return () => {
        if (!isOpen) return
        isOpen = false

        if (onAnnounced === undefined) filters--
        else subscribers.delete(subscriber)
        if (form === 'full') fullSubscribers--
        updateWanted()
        if (hasSubscribers()) return

        // Forget all transactions after the last subscriber. The masters replay the newest ones on the next
        // subscription.
        announcements = createAnnouncements(KEPT_MAX)
        kept.clear()
        streams.clear()
      }
    },
    whenStarted: () => (isStarting() ? waitUntilStarted() : undefined),
    end: () => kept.end,
    from: (cursor) => kept.from(cursor),
    position(from, left = []) {
      // End each stream at its last received offset, or at the first transaction of `left` in it.
      const ends = new Map([...streams.entries()].map(([stream, { end }]) => [stream, end]))
      for (const [stream, offset] of left.flatMap(({ offsets }) => offsets))
        ends.set(stream, Math.min(offset, ends.get(stream) ?? offset))

      const position = new Map(from)
      for (const [stream, end] of ends) position.set(stream, Math.max(end, position.get(stream) ?? 0))
      return [...position].slice(-STREAMS_MAX)
    },
    isBehind: (position) =>
      position.some(([stream, offset]) => {
        const known = streams.peek(stream)
        return (
          known !== undefined && known.end < offset && masters.has(known.by) && isResponsive(known.by, clock)
        )
      }),
    receive(by, { stream, offset, transactions }) {
      if (!hasSubscribers()) return // sent before the master received the unsubscribe
      if (transactions.length === 0) masters.set(by, -Infinity)

      const nowMs = clock.nowMs()
      streams.set(stream, { by, end: offset + transactions.length })

      const announced: Announced[] = []
      for (const [i, { hash, ageMs, json }] of transactions.entries()) {
        const one: Announced = { hash, atMs: nowMs - ageMs, by, offsets: [] }
        const first = announcements.add(by, one, nowMs)

        // `first` is the transaction's first announcement, or undefined if that is no longer remembered.
        // Record this stream's offset on it, and notify subscribers only if it is this very announcement.
        if (first?.offsets.every(([other]) => other !== stream)) first.offsets.push([stream, offset + i])
        if (first !== one) continue

        one.json = json && JSON.stringify(pendingObject(JSON.parse(json)))
        announced.push(one)
      }
      if (announced.length === 0) return

      metrics.pendingTransactions.add(announced.length)
      for (const one of announced) kept.add(one)
      for (const onAnnounced of subscribers) onAnnounced(announced)
    },
    linked(link) {
      if (masters.has(link)) return
      masters.set(link, clock.nowMs() + WAIT_MS)
      if (wanted !== 'none') link.wantPending(wanted)
    },
    lost(link) {
      masters.delete(link)
      announcements.lost(link)
    },
  }
}
