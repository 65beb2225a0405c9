/**
 * Transaction handling in the gateway, from submission to inclusion (docs/develop/consistency.md#transactions).
 * Wires together sending, tracking, rebroadcast and the queries about pending transactions.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Endpoint } from '#gateway/forward/endpoint.ts'
import type { Forwarder, ForwardOptions } from '#gateway/forward/forward.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { ForwardRequest } from '#gateway/forward/master-request.ts'
import type { SearchedRange } from '#gateway/forward/transaction-lookup.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { CallLimits, RouteLoop } from '#gateway/routing/route-loop.ts'
import type { Router } from '#gateway/routing/router.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { pendingNonce, requestClientHead, transactionStatus } from './pending-queries.ts'
import { type Tracking, TransactionTracker } from './tracker.ts'
import { createRebroadcast } from './rebroadcast.ts'
import { isUnmined, recordAtMasters } from './receipt-polls.ts'
import { createTransactionSender, type SendOptions } from './send.ts'
import { createPrivateSubmit, createSubmit } from './submit.ts'

const SEARCHES_MAX = gatewayLimits.txPoolSearchesMax.value

export type Transactions = ReturnType<typeof startTransactions>

interface Deps {
  readonly options: SendOptions
  readonly masters: MasterSelector
  readonly relays: readonly Endpoint[]
  readonly forward: Forwarder
  /** Reads at the served head. */
  readonly served: { readonly loop: RouteLoop; readonly router: Router; readonly reader: InternalReader }
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly stopping: AbortSignal
  /** The tracker of accepted transactions that the gateway's workers share. Without it, this worker has its own. */
  readonly tracking?: Tracking | undefined
}

/** Creates the handlers of the transaction methods. Rebroadcasts begin with the first call of `headMoved`. */
export function startTransactions(deps: Deps, scope: Scope) {
  const { options, masters, relays, forward, clock, metrics, stopping } = deps
  const { loop, router, reader } = deps.served
  const { tracker, commit, sync } = deps.tracking ?? createOwnTracking(clock)

  // A transaction goes either to the nodes or to the private relays. These are its two *lanes*.
  const lanes = {
    public: createSubmit({ masters, loop, reader, tracker, sync, clock }),
    private: createPrivateSubmit(
      relays,
      (limits) => requestClientHead(forward, limits),
      (transaction, limits) => recordAtMasters(transaction, limits, { masters, clock }),
    ),
  }

  const sender = createTransactionSender({
    options,
    lanes,
    commit,
    router,
    reader,
    forward,
    clock,
    metrics,
    stopping,
  })
  const rebroadcast = createRebroadcast(
    { masters, lanes, reader, tracker, commit, sync, clock, metrics },
    scope,
  )
  const queryDeps = { masters, forward, lanes, tracker, commit, sync, clock, metrics }

  return {
    ...sender,
    pendingNonce: (address: string, limits: CallLimits) => pendingNonce(address, limits, queryDeps),
    status: (hash: string, searched: SearchedRange, limits: CallLimits) =>
      transactionStatus(hash, { ...limits, searched }, queryDeps),
    isUnmined: (params: unknown, searched: SearchedRange, limits: CallLimits) =>
      isUnmined(params, { ...limits, searched }, queryDeps),
    planPoolSearch: createPoolSearch(tracker, clock),
    headMoved: rebroadcast,
    waitingCount: () => tracker.count,
  }
}

/** Creates the tracker of a gateway that has a single process. */
function createOwnTracking(clock: Clock): Tracking {
  const tracker = new TransactionTracker(clock)
  return { tracker, commit: (change) => tracker.apply(change) }
}

/**
 * Decides whether a lookup searches all pools. Call it only once per lookup, because it counts against a rate
 * limit.
 */
type PlanPoolSearch = (call: ForwardRequest, callerKey: CallerKey) => ForwardOptions['search']

/**
 * Creates the function that decides whether a transaction lookup searches the pools of all masters' nodes.
 * Pools differ, because one node may accept a transaction that another rejects.
 *
 * For a pending public transaction that this gateway has accepted, all nodes are asked at once (`recent`).
 * Any other hash may have come through another gateway, so all nodes are asked too, with a head start for the
 * best one for old blocks (`anyAge`). But callers poll many unknown hashes, so those searches have a budget.
 * Beyond it, only one master is queried.
 */
function createPoolSearch(tracker: TransactionTracker, clock: Clock): PlanPoolSearch {
  let sinceMs = Number.NEGATIVE_INFINITY
  let searches = 0

  return ({ method, params }, callerKey) => {
    if (!hasTrait(method, 'lookup') || !Array.isArray(params)) return undefined

    const own = tracker.find(String(params[0]).toLowerCase(), callerKey)
    if (own?.status === 'pending' && own.lane === 'public') return 'recent'

    // Count the other searches in windows of one second.
    if (clock.nowMs() - sinceMs >= 1_000) {
      sinceMs = clock.nowMs()
      searches = 0
    }
    searches++
    return searches <= SEARCHES_MAX ? 'anyAge' : undefined
  }
}
