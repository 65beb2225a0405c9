/**
 * The gateway: a JSON-RPC load balancer with a monotonic head, which stores no chain state. It has a *main thread*,
 * which chooses the head (`main.ts`), and *workers*, which serve requests. This file creates the parts of a worker
 * and connects them, so start reading here.
 *
 * The path of a block: a replica reports it in its periodic status message (`track-head.ts`). In the main thread,
 * `head/standalone-head.ts` decides whether to serve it, or `group/gateway-group.ts` does if several gateways share a
 * head. A worker reads it from shared memory (`threads/worker-head.ts`), and `newHeads` below then notifies the other parts.
 *
 * The path of a request: it arrives at a port that `src/service/gateway/ports.ts` has opened, `auth/guard.ts`
 * checks its API key, `request/rpc-handler.ts` admits it, and `request/dispatcher.ts` splits it into calls. A
 * read goes to a replica that has the served head (`routing/router.ts`), and any other call to a master
 * (`forward/forward.ts`).
 */
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { GatewayDeps, GatewayMainDeps, GatewaySettings, HeadSource } from './deps.ts'
import { createFilters } from './filters/create-filters.ts'
import { createDevNodeOverride } from './forward/dev-node-override.ts'
import { connectWorker, type GatewayMain, startGatewayMain } from './main.ts'
import { followMembers } from './member-events.ts'
import { createMembers } from './members.ts'
import { createMonitoring, type GatewayMetrics, withThoseOf } from './metrics.ts'
import type { GroupLimits } from './rate-limit/group-limits.ts'
import { createReads } from './reads.ts'
import { createDispatch } from './request/create-dispatch.ts'
import { createHandlers, type Handlers } from './request/handlers.ts'
import { Shutdown } from './request/shutdown.ts'
import type { Findings } from './self-check/findings.ts'
import { startSelfCheck } from './self-check/self-check.ts'
import { startSoleHead } from './start-sole-head.ts'
import { startHead } from './start-head.ts'
import { type ChainFacts, readChainFacts } from './status/chain-facts.ts'
import { createStatus } from './status/create-status.ts'
import type { GatewayStatus } from './status/status.ts'
import { withTotals } from './status/totals.ts'
import { startSubscriptions } from './subscriptions/subscriptions.ts'
import { startTransactions } from './transactions/transactions.ts'

export interface Gateway extends Handlers {
  readonly metrics: GatewayMetrics
  /** Returns the gateway's status, with the totals of all its workers. */
  status(): GatewayStatus
  /** Like `status`, but first asks the other workers for their totals. */
  readonly freshStatus: () => Promise<GatewayStatus>
  /** Returns the status of this worker alone. */
  ownStatus(): GatewayStatus
  /** Reads the scheduled forks and the timestamp of a block, without counting that as a caller's request. */
  describeChain(blockHash: string | undefined, signal: AbortSignal): Promise<ChainFacts>
  /** Shares the limits of API keys with the gateway group, if there is one. Call it at most once. */
  readonly shareLimits: (limits: GroupLimits) => void
  /** Returns true while a replica has the served head, or while a node serves the reads at a node head. */
  isReady(): boolean
  /** Makes `/ready` fail from now on. Requests are still served. */
  failReadiness(): void
  /** Answers every request that is still waiting, before the process exits. */
  answerWaiting(): Promise<void>
}

/** Starts a gateway's main thread and one worker, both in the calling thread. */
export function startGateway(
  options: GatewaySettings,
  deps: GatewayMainDeps & GatewayDeps,
  scope: Scope,
): Gateway & Pick<GatewayMain, 'joined'> {
  const main = startGatewayMain(options, deps, scope)
  return {
    ...startGatewayWorker(options, { ...deps, main: connectWorker(main) }, scope),
    joined: main.joined,
  }
}

/**
 * Starts a worker that connects to the members of the directory and serves requests until `scope` is closed.
 * It opens no HTTP port: attach the returned handlers to a server.
 */
export function startGatewayWorker(
  options: GatewaySettings,
  deps: GatewayDeps & HeadSource,
  scope: Scope,
): Gateway {
  const { worker } = deps
  const env = { ...deps, ...createMonitoring(deps) }
  const shutdown = new Shutdown(env.clock)
  const stopping = shutdown.signal

  // Create the links to the replicas and masters, the served head, and the means to read at that head.
  const members = createMembers(options, env, scope)
  const { links, masters, coverage, standIn, settings, times, publicCondition } = members
  const heads =
    'sole' in env
      ? startSoleHead(env.sole, env.clock)
      : startHead(options, { ...env, members, findings: () => findings }, scope)
  const { head, load, newHeads, feedMoves } = heads
  const { group } = head
  const reads = createReads(options, { ...env, members, head, stopping })
  const { forwarder: forward, relays, responses, served } = reads

  // Create the parts that serve particular methods, and those that compare the replicas with a node.
  const subscriptions = startSubscriptions(
    { ...env, options, links, masters, coverage, times, forward, reader: served.reader },
    scope,
  )
  const transactions = startTransactions(
    { ...env, options, masters, forward, relays, served, stopping, tracking: worker?.tracking },
    scope,
  )
  const selfCheck = startSelfCheck({ ...env, links, masters, settings, head, group, options }, scope)
  const findings: Findings | undefined = selfCheck?.findings
  const devNodeOverride = createDevNodeOverride({ ...env, forward, head })
  const filters = createFilters(
    { ...env, members, subscriptions, request: served.read, peers: worker?.filters },
    scope,
  )

  // Create the health checks and the status. The status includes `traffic`, which the handlers below measure.
  const { health, pins, describe } = createStatus(options, {
    ...env,
    links,
    standIn,
    times,
    publicCondition,
    conditions: withThoseOf(head, env.conditions),
    head,
    group,
    request: served.read,
  })
  const ownStatus = (): GatewayStatus =>
    describe({
      ...traffic(),
      pendingTransactions: transactions.waitingCount(),
      ...(selfCheck && { selfCheck: selfCheck.report() }),
    })
  const status = (): GatewayStatus => withTotals(ownStatus(), worker?.totals())
  const freshStatus = async (): Promise<GatewayStatus> => {
    await worker?.refreshTotals()
    return status()
  }

  // Create the request path: the handlers admit a request, and the dispatcher passes its calls to the parts above.
  const dispatcher = createDispatch(options, {
    ...env,
    members,
    head,
    group,
    reads,
    filters: filters.service,
    transactions,
    devNodeOverride,
    findings,
    syncStatus: () => health.syncStatus(),
  })
  const { handlers, traffic } = createHandlers(options, {
    ...env,
    members,
    head,
    group,
    load,
    reads,
    subscriptions,
    dispatcher,
    health,
    pins,
    freshStatus,
    shutdown,
  })

  // Notify the parts of each served head, and of the blocks that each head on the feed removes and adds.
  feedMoves.add((move) => subscriptions.events.addMove(move))
  newHeads.add((decided) => {
    masters.onHead(decided)
    times.headMoved(decided.head)
    subscriptions.headMoved(decided)
    filters.headMoved(decided)
    // Only the first worker rebroadcasts transactions.
    if (worker?.isFirst !== false) transactions.headMoved()
  })

  // Connect to the members, now that every part that receives their reports exists.
  followMembers(members, {
    head,
    headEvents: heads.events,
    responses,
    devNodeOverride,
    findings,
    subscriptions,
  })
  heads.follow()
  scope.spawn('check health', (signal) => health.run(signal))

  return {
    ...handlers,
    metrics: env.metrics,
    status,
    freshStatus,
    ownStatus,
    describeChain: (blockHash, signal) => readChainFacts(blockHash, served.read, signal),
    shareLimits: heads.shareLimits,
    isReady: () =>
      head.isReady() || (isNodeHead(head.served()) && health.describe().service === 'through the node'),
    failReadiness: () => health.drain(),
    answerWaiting: () => shutdown.answerAll(),
  }
}
