/**
 * Decides which lookups of a transaction search the pools of all masters' clients. Pools differ: one client may
 * accept a transaction that another refuses. A transaction that this gateway has accepted is always searched for.
 * Any other hash may have come through another gateway. But users poll many unknown hashes, so these searches have a
 * budget. Over it, one master is asked.
 */
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import type { ToForward } from '#gateway/forward/ask-master.ts'
import { looksInPool } from '#gateway/forward/not-in-a-block.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Ledger } from './ledger.ts'

const SEARCHES_MAX = gatewayLimits.txPoolSearchesMax.value

/** Call it once for each lookup, because a yes may spend from the budget. */
export type SearchesAllPools = (call: ToForward, client: ClientKey) => boolean

export function createPoolSearch(ledger: Ledger, clock: Clock): SearchesAllPools {
  let sinceMs = Number.NEGATIVE_INFINITY
  let searches = 0
  return ({ method, params }, client) => {
    if (!looksInPool(method) || !Array.isArray(params)) return false
    const own = ledger.find(String(params[0]).toLowerCase(), client)
    if (own?.status === 'pending' && own.lane === 'public') return true
    if (clock.nowMs() - sinceMs >= 1_000) {
      sinceMs = clock.nowMs()
      searches = 0
    }
    return ++searches <= SEARCHES_MAX
  }
}
