/**
 * The cluster's stream of pending transactions: the announcements of all masters' nodes,
 * deduplicated. The gateway subscribes at the masters only while a subscription or a filter needs them. Links
 * carry full transactions only while one of those wants them; `full-transactions.ts` fetches any that are missing.
 *
 * Gateways receive the masters' announcements in different orders, so a position that holds at all of them is an offset
 * in each master's stream. A transaction is before it if any of its announcements is.
 */
import { LRUCache } from 'lru-cache'
import type { Hex } from '#base/lib/bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PendingBatch, PendingForm } from '#cluster/link/codec/master-status.ts'
import type { StreamOffsets } from '#cluster/link/filter-records.ts'
import { RecentTransactions } from '#cluster/link/recent-transactions.ts'
import { pendingObject } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { isResponsive } from '#gateway/routing/members.ts'
import { createAnnouncements } from './announcements.ts'

const KEPT_MAX = gatewayLimits.pendingTransactionsMax.value
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Polling interval while waiting for each master to confirm the subscription. */
const POLL_INTERVAL_MS = 5
/** A master begins a new stream at each start, and the oldest are forgotten. */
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
  /** Subscribes to pending transactions until the returned function is called. */
  subscribe(form: PendingForm, onAnnounced?: (announced: readonly Announced[]) => void): () => void
  /**
   * Resolves when every master has started reporting, or has had half a second to do so. Returns undefined if that
   * is so already, or if there are no subscribers.
   */
  whenStarted(): Promise<void> | undefined
  /**
   * Returns the number of transactions announced since the first subscription, which is the cursor after the
   * newest one.
   */
  end(): number
  /** Returns the buffered transactions from this cursor on. */
  from(cursor: number): readonly Announced[]
  /** Returns the position after `from` and after all buffered transactions but `left`, which must be the newest. */
  position(from: StreamOffsets, left?: readonly Announced[]): StreamOffsets
  /** Returns true if a responsive master has yet to send some of what precedes this position. */
  isBehind(position: StreamOffsets): boolean
  /** Registers a connected master. Called at least once for each link. */
  linked(link: Link): void
  receive(link: Link, batch: PendingBatch): void
  lost(link: Link): void
}

export function createPending(deps: { readonly clock: Clock; readonly metrics: GatewayMetrics }): Pending {
  const { clock, metrics } = deps
  /** For each master, until when callers wait for it to start reporting. */
  const masters = new Map<Link, number>()
  const subscribers = new Set<(announced: readonly Announced[]) => void>()
  let announcements = createAnnouncements<Link, Announced>(KEPT_MAX)
  const kept = new RecentTransactions<Announced>(KEPT_MAX)
  const streams = new LRUCache<number, { readonly by: Link; readonly end: number }>({ max: STREAMS_MAX })
  let fullSubscribers = 0
  let wanted: PendingForm | 'none' = 'none'

  const updateWanted = (): void => {
    const form = fullSubscribers > 0 ? 'full' : subscribers.size > 0 ? 'hash' : 'none'
    if (form === wanted) return
    wanted = form
    for (const link of masters.keys()) {
      masters.set(link, clock.nowMs() + WAIT_MS)
      link.wantPending(form)
    }
  }
  const isBeginning = (): boolean => subscribers.size > 0 && clock.nowMs() < Math.max(...masters.values())
  const begin = async (): Promise<void> => {
    const untilMs = clock.nowMs() + WAIT_MS
    while (isBeginning() && clock.nowMs() < untilMs) await clock.sleep(POLL_INTERVAL_MS)
  }
  return {
    subscribe(form, onAnnounced = () => {}) {
      const one = (announced: readonly Announced[]): void => onAnnounced(announced)
      subscribers.add(one)
      if (form === 'full') fullSubscribers++
      updateWanted()
      return () => {
        if (!subscribers.delete(one)) return
        if (form === 'full') fullSubscribers--
        updateWanted()
        if (subscribers.size > 0) return
        // Masters replay the newest transactions on the next subscription.
        announcements = createAnnouncements(KEPT_MAX)
        kept.clear()
        streams.clear()
      }
    },
    whenStarted: () => (isBeginning() ? begin() : undefined),
    end: () => kept.end,
    from: (cursor) => kept.from(cursor),
    position(from, left = []) {
      const ends = new Map([...streams.entries()].map(([stream, { end }]) => [stream, end]))
      for (const [stream, offset] of left.flatMap(({ offsets }) => offsets))
        ends.set(stream, Math.min(offset, ends.get(stream) ?? offset))
      const position = new Map(from)
      for (const [stream, end] of ends) position.set(stream, Math.max(end, position.get(stream) ?? 0))
      return [...position].slice(-STREAMS_MAX)
    },
    isBehind: (position) =>
      position.some(([stream, offset]) => {
        const { by, end = offset } = streams.peek(stream) ?? {}
        return by !== undefined && end < offset && masters.has(by) && isResponsive(by, clock)
      }),
    receive(by, { stream, offset, transactions }) {
      if (subscribers.size === 0) return // sent before the master received the unsubscribe
      if (transactions.length === 0) masters.set(by, -Infinity)
      const nowMs = clock.nowMs()
      streams.set(stream, { by, end: offset + transactions.length })
      const announced = transactions.flatMap(({ hash, ageMs, json }, i) => {
        const one: Announced = { hash, atMs: nowMs - ageMs, by, offsets: [] }
        const first = announcements.add(by, one, nowMs)
        if (first?.offsets.every(([other]) => other !== stream)) first.offsets.push([stream, offset + i])
        if (first !== one) return []
        one.json = json && JSON.stringify(pendingObject(JSON.parse(json)))
        return one
      })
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
