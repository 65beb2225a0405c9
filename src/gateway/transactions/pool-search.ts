/**
 * Decides which transaction lookups search the pools of all masters' execution clients. Pools differ, because
 * one client may accept a transaction that another rejects. A transaction that this gateway has accepted is
 * always searched for. Any other hash may have come through another gateway, but callers poll many unknown
 * hashes, so those searches have a budget. Beyond the budget, only one master is queried.
 */
import type { CallerKey } from '#lib/fairness/fair-share-quota.ts'
import type { Clock } from '#io/clock.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import { searchesPool } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { TransactionTracker } from './tracker.ts'

const SEARCHES_MAX = gatewayLimits.txPoolSearchesMax.value

/**
 * Returns whether a lookup should search all pools. Call it once per lookup, because a true result may spend
 * budget.
 */
export type SearchesAllPools = (call: ForwardRequest, client: CallerKey) => boolean

export function createPoolSearch(tracker: TransactionTracker, clock: Clock): SearchesAllPools {
  let sinceMs = Number.NEGATIVE_INFINITY
  let searches = 0
  return ({ method, params }, client) => {
    if (!searchesPool(method) || !Array.isArray(params)) return false
    const own = tracker.find(String(params[0]).toLowerCase(), client)
    if (own?.status === 'pending' && own.lane === 'public') return true
    if (clock.nowMs() - sinceMs >= 1_000) {
      sinceMs = clock.nowMs()
      searches = 0
    }
    return ++searches <= SEARCHES_MAX
  }
}
