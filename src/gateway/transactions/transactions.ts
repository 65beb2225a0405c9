/**
 * Transaction handling in the gateway, from submission to inclusion (docs/develop/consistency.md#transactions). Wires together
 * sending, tracking, rebroadcast and the queries about pending transactions.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Endpoint } from '#gateway/forward/endpoint.ts'
import type { Forwarder, ForwardOptions } from '#gateway/forward/forward.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import type { SearchedRange } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { CallLimits, RouteLoop } from '#gateway/routing/route-loop.ts'
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { pendingNonce, requestClientHead, transactionStatus } from './pending-queries.ts'
import { type Tracking, TransactionTracker } from './tracker.ts'
import { createRebroadcast } from './rebroadcast.ts'
import { isUnmined, recordAtMasters } from './receipt-polls.ts'
import { createTransactionSender, type SendOptions } from './send.ts'
import { createPrivateSubmit, createSubmit } from './submit.ts'

const SEARCHES_MAX = gatewayLimits.txPoolSearchesMax.value

export type Transactions = ReturnType<typeof startTransactions>

export function startTransactions(
  deps: {
    readonly options: SendOptions
    readonly masters: MasterSelector
    readonly relays: readonly Endpoint[]
    readonly forward: Forwarder
    readonly loop: RouteLoop
    readonly router: Pick<Router, 'head' | 'boundNow'>
    readonly reader: InternalReader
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
  const lanes = {
    public: createSubmit({ ...deps, ...tracking }),
    private: createPrivateSubmit(deps.relays, clientHead, (...args) => recordAtMasters(...args, deps)),
  }
  const all = { ...deps, ...tracking, lanes }
  return {
    ...createTransactionSender(all),
    pendingNonce: (address: string, limits: CallLimits) => pendingNonce(address, limits, all),
    status: (hash: string, searched: SearchedRange, limits: CallLimits) =>
      transactionStatus(hash, { ...limits, searched }, all),
    isUnmined: (params: unknown, searched: SearchedRange, limits: CallLimits) =>
      isUnmined(params, { ...limits, searched }, all),
    planPoolSearch: createPoolSearch(tracker, deps.clock),
    headMoved: createRebroadcast(all, scope),
    waitingCount: () => tracker.count,
  }
}

function createOwnTracking(clock: Clock): Tracking {
  const tracker = new TransactionTracker(clock)
  return { tracker, commit: (change) => tracker.apply(change) }
}

/**
 * Decides whether a lookup searches all pools. Call it once per lookup, because a search may spend budget.
 */
type PlanPoolSearch = (call: ForwardRequest, callerKey: CallerKey) => ForwardOptions['search']

/**
 * Decides which transaction lookups search the pools of all masters' nodes. Pools differ, because
 * one node may accept a transaction that another rejects. A transaction that this gateway has accepted is
 * always searched for. Any other hash may have come through another gateway, but callers poll many unknown
 * hashes, so those searches have a budget. Beyond the budget, only one master is queried.
 */
function createPoolSearch(tracker: TransactionTracker, clock: Clock): PlanPoolSearch {
  let sinceMs = Number.NEGATIVE_INFINITY
  let searches = 0
  return ({ method, params }, callerKey) => {
    if (!hasTrait(method, 'lookup') || !Array.isArray(params)) return undefined
    const own = tracker.find(String(params[0]).toLowerCase(), callerKey)
    if (own?.status === 'pending' && own.lane === 'public') return 'recent'
    if (clock.nowMs() - sinceMs >= 1_000) {
      sinceMs = clock.nowMs()
      searches = 0
    }
    return ++searches <= SEARCHES_MAX ? 'anyAge' : undefined
  }
}
