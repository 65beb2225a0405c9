/**
 * The gateway: a JSON-RPC load balancer with a monotonic head, which stores no chain state. Start reading here.
 *
 * One block: a replica reports it in a status (`member-events.ts`), the head decides whether to serve it
 * (`head/head.ts`, or `group/gateway-group.ts` among several gateways), and `newHeads` below passes it on.
 *
 * One request: it arrives at a port that `src/service/gateway/ports.ts` has opened, `auth/guard.ts` checks its API key,
 * `request/rpc-handler.ts` admits it, and `request/dispatcher.ts` splits it into calls. A read goes to a
 * replica that has the served head (`routing/router.ts`), and any other call to a master (`forward/forward.ts`).
 */
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { GatewayDeps, GatewaySettings } from './deps.ts'
import { createFilters } from './filters/create-filters.ts'
import { createDevNodeOverride } from './forward/dev-node-override.ts'
import { followMembers } from './member-events.ts'
import { createMembers } from './members.ts'
import { createMonitoring, type GatewayMetrics } from './metrics.ts'
import type { GroupLimits } from './rate-limit/group-limits.ts'
import { createReads } from './reads.ts'
import { createDispatch } from './request/create-dispatch.ts'
import { createHandlers, type Handlers } from './request/handlers.ts'
import { Shutdown } from './request/shutdown.ts'
import { startSelfCheck } from './self-check/self-check.ts'
import { startHead } from './start-head.ts'
import { type ChainFacts, readChainFacts } from './status/chain-facts.ts'
import { createStatus } from './status/create-status.ts'
import type { GatewayStatus } from './status/status.ts'
import { withTotals } from './status/totals.ts'
import { startSubscriptions } from './subscriptions/subscriptions.ts'
import { startTransactions } from './transactions/transactions.ts'

export interface Gateway extends Handlers {
  readonly metrics: GatewayMetrics
  /** Resolves once the gateway listens for the others of its group. */
  readonly joined: Promise<void> | undefined
  status(): GatewayStatus
  /** Like `status`, but without the gateway's other processes. */
  ownStatus(): GatewayStatus
  /** Reads the scheduled forks and the timestamp of a block, without counting that as a caller's request. */
  describeChain(blockHash: string | undefined, signal: AbortSignal): Promise<ChainFacts>
  /** Shares the limits of API keys with the gateway group, if there is one. Call it at most once. */
  readonly shareLimits: (limits: GroupLimits) => void
  /** True while a replica holds the served head, or that head follows a node. */
  isReady(): boolean
  /** Makes `/ready` fail from now on. Requests are still served. */
  failReadiness(): void
  /** Answers every request that is still waiting, before the process exits. */
  answerWaiting(): Promise<void>
}

/**
 * Starts a gateway that connects to the members of the directory and serves requests until `scope` is closed.
 * It opens no HTTP port: attach the returned handlers to a server.
 */
export function startGateway(options: GatewaySettings, deps: GatewayDeps, scope: Scope): Gateway {
  const { worker } = deps
  const env = { ...deps, ...createMonitoring(deps) }
  const shutdown = new Shutdown(deps.clock)
  const stopping = shutdown.signal

  // Each part is built from those above it.
  const members = createMembers(options, env, scope)
  const { head, group, statuses, load, newHeads, feedMoves } = startHead(options, { ...env, members }, scope)
  const reads = createReads(options, { ...env, members, head, stopping })
  const { forwarder: forward, relays, responses, served } = reads
  const calls = { ...env, ...members, ...served, forward, options }
  const subscriptions = startSubscriptions(calls, scope)
  const transactions = startTransactions({ ...calls, relays, stopping, tracking: worker?.tracking }, scope)
  const selfCheck = startSelfCheck({ ...env, ...members, head, group, policy: options }, scope)
  const devNodeOverride = createDevNodeOverride({ ...env, forward, head })
  const filters = createFilters({
    ...env,
    ...members,
    ...subscriptions,
    request: served.read,
    peers: worker?.filters,
  })
  const { health, pins, describe } = createStatus(options, {
    ...env,
    ...members,
    head,
    group,
    request: served.read,
  })
  const dispatcher = createDispatch(options, {
    ...env,
    members,
    head,
    group,
    reads,
    filters: filters.service,
    transactions,
    devNodeOverride,
    syncStatus: () => health.syncStatus(),
  })

  const ownStatus = (): GatewayStatus =>
    describe({
      ...traffic(),
      pendingTransactions: transactions.waitingCount(),
      ...(selfCheck && { selfCheck: selfCheck.report() }),
    })
  const status = (): GatewayStatus => withTotals(ownStatus(), worker?.totals())
  const { handlers, traffic } = createHandlers(options, {
    ...env,
    members,
    group,
    load,
    reads,
    subscriptions,
    dispatcher,
    health,
    pins,
    status,
    shutdown,
  })

  // Events flow the other way: from the members to the head, and from the head to the other parts.
  feedMoves.add((move) => subscriptions.events.addMove(move))
  newHeads.add((decided) => {
    members.masters.onHead(decided)
    members.times.headMoved(decided.head)
    subscriptions.headMoved(decided)
    filters.headMoved(decided)
    if (worker?.isFirst !== false) transactions.headMoved()
  })
  followMembers(members, {
    ...env,
    head,
    statuses,
    responses,
    devNodeOverride,
    pending: subscriptions.pending,
  })
  scope.spawn('check health', (signal) => health.run(signal))
  scope.defer(() => head.close())

  return {
    ...handlers,
    metrics: env.metrics,
    joined: group?.listening,
    status,
    ownStatus,
    describeChain: (blockHash, signal) => readChainFacts(blockHash, served.read, signal),
    shareLimits: (limits) => group?.shareLimits(limits, scope),
    isReady: () =>
      head.isReady() || (isNodeHead(head.served()) && health.describe().service === 'through the node'),
    failReadiness: () => health.drain(),
    answerWaiting: () => shutdown.answerAll(),
  }
}
