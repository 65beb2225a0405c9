/**
 * The cluster's stream of pending transactions: the announcements of all masters' execution clients,
 * deduplicated. The gateway subscribes at the masters only while a subscription or a filter needs them. Links
 * carry only hashes; `full-transactions.ts` fetches the rest on demand.
 */
import type { Hex } from '#lib/bytes.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { PendingTransaction } from '#link/codec/master-status.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { createAnnouncements } from './announcements.ts'

const KEPT_MAX = gatewayLimits.pendingTransactionsMax.value
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Polling interval while waiting for the first message from each master. */
const LOOK_MS = 5

export interface Announced {
  readonly hash: Hex
  /** When the first execution client announced it, by this gateway's clock. */
  readonly atMs: number
  /** The master of that execution client. */
  readonly by: Link
}

export interface Pending {
  /** Subscribes to pending transactions until the returned function is called. */
  want(onNews?: (news: readonly Announced[]) => void): () => void
  /**
   * Resolves when every master has started reporting, or after half a second. Returns undefined if all have
   * started already, or if there are no subscribers.
   */
  begun(): Promise<void> | undefined
  /**
   * Returns the number of transactions announced since the first subscription, which is the cursor after the
   * newest one.
   */
  end(): number
  /** Returns the buffered transactions from this cursor on. */
  from(place: number): readonly Announced[]
  /** Registers a connected master. Called at least once for each link. */
  linked(link: Link): void
  heard(link: Link, transactions: readonly PendingTransaction[]): void
  lost(link: Link): void
}

export function createPending(parts: { readonly clock: Clock; readonly metrics: GatewayMetrics }): Pending {
  const { clock, metrics } = parts
  /** For each master, whether it has started reporting. */
  const masters = new Map<Link, boolean>()
  const wanting = new Set<(news: readonly Announced[]) => void>()
  let announcements = createAnnouncements<Link>(KEPT_MAX)
  let kept: Announced[] = []
  let end = 0

  const tellMasters = (isWanted: boolean): void => {
    for (const link of masters.keys()) {
      masters.set(link, false)
      link.wantPending(isWanted)
    }
  }
  const isBeginning = (): boolean => wanting.size > 0 && [...masters.values()].includes(false)
  const begin = async (): Promise<void> => {
    const untilMs = clock.nowMs() + WAIT_MS
    while (isBeginning() && clock.nowMs() < untilMs) await clock.sleep(LOOK_MS)
  }
  return {
    want(onNews = () => {}) {
      const one = (news: readonly Announced[]): void => onNews(news)
      wanting.add(one)
      if (wanting.size === 1) tellMasters(true)
      return () => {
        if (!wanting.delete(one) || wanting.size > 0) return
        tellMasters(false)
        // Masters replay the newest transactions on the next subscription.
        announcements = createAnnouncements(KEPT_MAX)
        kept = []
      }
    },
    begun: () => (isBeginning() ? begin() : undefined),
    end: () => end,
    from: (place) => kept.slice(Math.max(0, kept.length - (end - place))),
    heard(by, transactions) {
      if (wanting.size === 0) return // sent before the master received the unsubscribe
      masters.set(by, true)
      const nowMs = clock.nowMs()
      const news = transactions
        .filter(({ hash, ageMs }) => announcements.isNews(by, hash, { nowMs, ageMs }))
        .map(({ hash, ageMs }) => ({ hash, atMs: nowMs - ageMs, by }))
      if (news.length === 0) return
      metrics.pendingTransactions.add(news.length)
      kept.push(...news)
      end += news.length
      if (kept.length > 2 * KEPT_MAX) kept = kept.slice(-KEPT_MAX) // trim rarely, because it copies the array
      for (const onNews of wanting) onNews(news)
    },
    linked(link) {
      if (masters.has(link)) return
      masters.set(link, false)
      if (wanting.size > 0) link.wantPending(true)
    },
    lost(link) {
      masters.delete(link)
      announcements.lost(link)
    },
  }
}
