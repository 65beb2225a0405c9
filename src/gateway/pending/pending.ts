/**
 * The cluster's stream of pending transactions: the announcements of all masters' nodes,
 * deduplicated. The gateway subscribes at the masters only while a subscription or a filter needs them. Links
 * carry full transactions only while one of those wants them; `full-transactions.ts` fetches any that are missing.
 */
import type { Hex } from '#lib/bytes.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { PendingForm, PendingTransaction } from '#link/codec/master-status.ts'
import { RecentTransactions } from '#link/recent-transactions.ts'
import { pendingObject } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { createAnnouncements } from './announcements.ts'

const KEPT_MAX = gatewayLimits.pendingTransactionsMax.value
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Polling interval while waiting for each master to confirm the subscription. */
const POLL_INTERVAL_MS = 5

export interface Announced {
  readonly hash: Hex
  /** When the first node announced it, by this gateway's clock. */
  readonly atMs: number
  /** The master of that node. */
  readonly by: Link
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
  /** Registers a connected master. Called at least once for each link. */
  linked(link: Link): void
  receive(link: Link, transactions: readonly PendingTransaction[]): void
  lost(link: Link): void
}

export function createPending(deps: { readonly clock: Clock; readonly metrics: GatewayMetrics }): Pending {
  const { clock, metrics } = deps
  /** For each master, until when callers wait for it to start reporting. */
  const masters = new Map<Link, number>()
  const subscribers = new Set<(announced: readonly Announced[]) => void>()
  let announcements = createAnnouncements<Link>(KEPT_MAX)
  const kept = new RecentTransactions<Announced>(KEPT_MAX)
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
      }
    },
    whenStarted: () => (isBeginning() ? begin() : undefined),
    end: () => kept.end,
    from: (cursor) => kept.from(cursor),
    receive(by, transactions) {
      if (subscribers.size === 0) return // sent before the master received the unsubscribe
      if (transactions.length === 0) masters.set(by, -Infinity)
      const nowMs = clock.nowMs()
      const announced = transactions
        .filter(({ hash, ageMs }) => announcements.isNew(by, hash, { nowMs, ageMs }))
        .map(({ hash, ageMs, json }) => ({
          hash,
          atMs: nowMs - ageMs,
          by,
          json: json && JSON.stringify(pendingObject(JSON.parse(json))),
        }))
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
