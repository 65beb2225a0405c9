/**
 * Transaction handling in the gateway, from submission to inclusion (docs/transactions.md). Wires together
 * sending, tracking, rebroadcast and the queries about pending transactions.
 */
import type { Clock } from '#io/clock.ts'
import type { Scope } from '#lib/scope.ts'
import type { CallLimits, Endpoint } from '#gateway/forward/endpoint.ts'
import type { Forward } from '#gateway/forward/forward.ts'
import type { Masters } from '#gateway/forward/masters.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Router } from '#gateway/routing/router.ts'
import { pendingNonce, type Searched, transactionStatus } from './knowledge.ts'
import { Ledger } from './ledger.ts'
import { createPoolSearch } from './pool-search.ts'
import { createRebroadcast } from './rebroadcast.ts'
import { createSend } from './send.ts'
import { createPrivateSubmit, createSubmit } from './submit.ts'

export type Transactions = ReturnType<typeof startTransactions>

export function startTransactions(
  parts: {
    readonly masters: Masters
    readonly relays: readonly Endpoint[]
    readonly forward: Forward
    readonly router: Router
    readonly clock: Clock
    readonly metrics: GatewayMetrics
  },
  scope: Scope,
) {
  const ledger = new Ledger(parts.clock)
  const lanes = { public: createSubmit(parts), private: createPrivateSubmit(parts.relays) }
  const all = { ...parts, ledger, lanes }
  return {
    ...createSend(all),
    pendingNonce: (address: string, limits: CallLimits) => pendingNonce(address, limits, all),
    status: (hash: string, searched: Searched, limits: CallLimits) =>
      transactionStatus(hash, { ...limits, searched }, all),
    searchesAllPools: createPoolSearch(ledger, parts.clock),
    headMoved: createRebroadcast(all, (task) => scope.spawn('rebroadcast transactions', task)),
    waitingCount: () => ledger.count,
  }
}
