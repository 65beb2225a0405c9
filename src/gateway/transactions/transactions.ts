/**
 * Transaction handling in the gateway, from submission to inclusion (docs/transactions.md). Wires together
 * sending, tracking, rebroadcast and the queries about pending transactions.
 */
import type { Clock } from '#io/clock.ts'
import type { Scope } from '#lib/scope.ts'
import type { CallLimits, Endpoint } from '#gateway/forward/endpoint.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import { searchesPool } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { pendingNonce, requestClientHead, type SearchedRange, transactionStatus } from './pending-queries.ts'
import { type Tracking, TransactionTracker } from './tracker.ts'
import { createRebroadcast } from './rebroadcast.ts'
import { createTransactionSender } from './send.ts'
import { createPrivateSubmit, createSubmit } from './submit.ts'

const SEARCHES_MAX = gatewayLimits.txPoolSearchesMax.value

export type Transactions = ReturnType<typeof startTransactions>

export function startTransactions(
  deps: {
    readonly syncTimeoutMs?: number | undefined
    readonly preconfirmations?: boolean | undefined
    readonly masters: MasterSelector
    readonly relays: readonly Endpoint[]
    readonly forward: Forwarder
    readonly router: Router
    readonly clock: Clock
    readonly metrics: GatewayMetrics
    readonly stopping: AbortSignal
    /** Set if the gateway has several processes. */
    readonly tracking?: Tracking | undefined
  },
  scope: Scope,
) {
  const tracking = deps.tracking ?? createOwnTracking(deps.clock)
  const { tracker } = tracking
  const clientHead = (limits: CallLimits) => requestClientHead(deps.forward, limits)
  const lanes = { public: createSubmit(deps), private: createPrivateSubmit(deps.relays, clientHead) }
  const all = { ...deps, ...tracking, lanes }
  return {
    ...createTransactionSender(all),
    pendingNonce: (address: string, limits: CallLimits) => pendingNonce(address, limits, all),
    status: (hash: string, searched: SearchedRange, limits: CallLimits) =>
      transactionStatus(hash, { ...limits, searched }, all),
    searchesAllPools: createPoolSearch(tracker, deps.clock),
    headMoved: createRebroadcast(all, (task) => scope.spawn('rebroadcast transactions', task)),
    waitingCount: () => tracker.count,
  }
}

function createOwnTracking(clock: Clock): Tracking {
  const tracker = new TransactionTracker(clock)
  return { tracker, commit: (change) => tracker.apply(change) }
}

/**
 * Returns whether a lookup should search all pools. Call it once per lookup, because a true result may spend
 * budget.
 */
type SearchesAllPools = (call: ForwardRequest, client: CallerKey) => boolean

/**
 * Decides which transaction lookups search the pools of all masters' execution clients. Pools differ, because
 * one client may accept a transaction that another rejects. A transaction that this gateway has accepted is
 * always searched for. Any other hash may have come through another gateway, but callers poll many unknown
 * hashes, so those searches have a budget. Beyond the budget, only one master is queried.
 */
function createPoolSearch(tracker: TransactionTracker, clock: Clock): SearchesAllPools {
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
