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
import { pendingNonce, type SearchedRange, transactionStatus } from './pending-queries.ts'
import { TransactionTracker } from './tracker.ts'
import { createPoolSearch } from './pool-search.ts'
import { createRebroadcast } from './rebroadcast.ts'
import { createTransactionSender } from './send.ts'
import { createPrivateSubmit, createSubmit } from './submit.ts'

export type Transactions = ReturnType<typeof startTransactions>

export function startTransactions(
  deps: {
    readonly masters: MasterSelector
    readonly relays: readonly Endpoint[]
    readonly forward: Forwarder
    readonly router: Router
    readonly clock: Clock
    readonly metrics: GatewayMetrics
  },
  scope: Scope,
) {
  const tracker = new TransactionTracker(deps.clock)
  const lanes = { public: createSubmit(deps), private: createPrivateSubmit(deps.relays) }
  const all = { ...deps, tracker, lanes }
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
