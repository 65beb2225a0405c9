/**
 * Assembles what a gateway's HTTP and WebSocket servers call. A request first passes the *gate*, which makes
 * it wait before its body is read if its caller has too many in flight, or memory is low. Admission control
 * then limits the requests of all callers together, and `rpc-handler.ts` serves it.
 */
import type { Environment, GatewaySettings } from '#gateway/deps.ts'
import { denialOf } from '#gateway/calls/policy.ts'
import type { GroupView, HeadView } from '#gateway/head/head.ts'
import type { Members } from '#gateway/members.ts'
import type { Reads } from '#gateway/reads.ts'
import { Admission } from './admission.ts'
import type { SlotDemand, SlotGrants } from '#gateway/routing/shared-slots.ts'
import { type UsageCounts, UsageSampler } from '#gateway/routing/usage-sampler.ts'
import type { Health } from '#gateway/status/health.ts'
import { NodeConsumers } from '#gateway/status/node-consumers.ts'
import type { NodeLoad } from '#gateway/status/node-load.ts'
import { createRate } from '#gateway/status/rate.ts'
import type { Subscriptions } from '#gateway/subscriptions/subscriptions.ts'
import type { Logger } from '#base/io/logger.ts'
import type { HttpGate, HttpHandler } from '#base/io/net/http.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { NodeConsumer } from '#cluster/link/node-consumers.ts'
import { canonicalBody } from '#ethereum/rpc/dialect/lenient-params.ts'
import { createGate } from '#ethereum/rpc/server/gate.ts'
import type { SlotUse } from '#ethereum/rpc/server/request-slots.ts'
import type { SocketDeps } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { CallMetrics } from './call-metrics.ts'
import { createRpcHandler, type RpcHandlerDeps } from './rpc-handler.ts'

export interface Handlers {
  /** The request handler for the HttpServer that the composition root starts. */
  readonly handle: HttpHandler
  /** Dependencies for serving WebSockets on the same port. */
  readonly sockets: SocketDeps
  /** Runs before the HTTP handler. */
  readonly gate: HttpGate
  /** Called when a response is aborted after the handler has returned. */
  readonly onBroken: (cause: unknown) => void
  /** Returns the estimated request counts by method and by contract since the last call. */
  takeUsageSamples(): UsageCounts
  /** Lists the contracts, functions and API keys whose calls needed a node most often in the last minute. */
  nodeConsumers(): readonly NodeConsumer[]
  /**
   * Sets this worker's limits on requests in flight to what the gateway's main thread has granted
   * it. Returns how many it has in flight and how many it wants, from which the main thread computes the next
   * grants.
   */
  resizeSlots(grants: SlotGrants): SlotDemand
}

interface Deps extends Environment, Pick<RpcHandlerDeps, 'dispatcher' | 'pins' | 'freshStatus' | 'shutdown'> {
  readonly members: Members
  readonly head: HeadView
  readonly group: GroupView | undefined
  readonly load: NodeLoad
  readonly reads: Reads
  readonly subscriptions: Subscriptions
  readonly health: Health
}

/** Creates the handlers, and a function that summarizes their traffic for the status. */
export function createHandlers(options: GatewaySettings, deps: Deps) {
  const { dispatcher, health, pins, freshStatus, shutdown, metrics, isLowOnMemory, clock, random, log } = deps
  const { settings, publicCondition } = deps.members
  const { responses, served } = deps.reads

  // Create the limits. The gate applies those per caller, and admission control those on all callers
  // together.
  const limits = { inFlightMax: options.requestsInFlightMax, queuedMax: options.requestsQueuedMax }
  const admission = new Admission(limits, clock)
  const gate = createGate(options, {
    countRetry: metrics.countRetry,
    budget: deps.budget,
    isLowOnMemory,
    clock,
    onWait(reason) {
      metrics.requestsDelayed.add(1, { reason })

      // Empty the response cache to free memory.
      if (reason === 'memory') responses.clear()
    },
  })

  // Create the statistics that the handler updates for each request.
  const calls = new CallMetrics(deps.meter, deps.load)
  const consumers = new NodeConsumers()
  const rate = createRate(clock)
  const failures = createRate(clock)
  const topics = new UsageSampler(random)

  const rewrite = options.lenientParams ? canonicalBody : undefined
  const rpcHandler = createRpcHandler(options, {
    dispatcher,
    admission,
    shutdown,
    pins,
    rewrite,
    settings,
    callerKeyOf: gate.callerKeyOf,
    calls,
    consumers,
    rate,
    failures,
    topics,
    health,
    freshStatus,
    condition: publicCondition.now,
    clock,
    metrics,
    meter: deps.meter,
    tracer: deps.tracer,
  })

  /**
   * Brings this worker to the head that other workers and gateways may have served. In a group that takes a read
   * lease, and the result is false if none arrives in time.
   */
  const isCurrent = async (signal: AbortSignal): Promise<boolean> => {
    const nowMs = clock.nowMs()
    if (deps.group !== undefined)
      return (await served.router.head(0, { signal }, nowMs + options.requestTimeMaxMs)) !== undefined

    deps.head.bind(nowMs, 0)
    return true
  }

  const handlers: Handlers = {
    handle: logErrors(rpcHandler.http, log),
    sockets: {
      ...deps.subscriptions.sockets,
      budget: deps.budget,
      isCurrent,
      handle: rpcHandler.socket,
      settings,
      rewrite,
      denialOf: (call, ofKey) => denialOf(call, [options, ofKey]),
      watchSyncStatus: health.watch,
      gate,
      clock,
      random,
      log,
    },
    gate,
    takeUsageSamples: () => topics.take(),
    nodeConsumers: () => consumers.top(clock.nowMs()),
    resizeSlots(grants) {
      // In both maps, the key `undefined` means all callers together.
      admission.resize(grants.get(undefined) ?? options.requestsInFlightMax)
      const callers: Map<string | undefined, SlotUse> = gate.resize(grants)
      const wanted = [...callers.values()].reduce((sum, use) => sum + use.wanted, 0)
      return callers.set(undefined, { held: admission.inFlight(), wanted })
    },
    onBroken(cause) {
      metrics.responsesAborted.add(1)
      log.warn('response aborted before it was complete', { error: messageOf(cause), code: faultCode(cause) })
    },
  }

  const traffic = () => ({
    requests: rate.total(),
    inFlight: admission.inFlight(),
    requestsPerSecond: rate.perSecond(),
    failedInLastMinute: failures.inLastMinute(),
    recent: { requests: rate.recently(), failed: failures.recently() },
    failingMethods: calls.failingMethods(clock.nowMs()),
    readsInLastMinute: calls.recentReads(clock.nowMs()),
  })
  return { handlers, traffic }
}

/** Logs a handler's unexpected errors and rethrows them. The HTTP server responds with 500, but has no logger. */
function logErrors(handle: HttpHandler, log: Logger): HttpHandler {
  const logBug = (error: unknown, { signal }: Parameters<HttpHandler>[0]): never => {
    if (!signal.aborted) log.error('a request failed', { error: messageOf(error), code: faultCode(error) })
    throw error
  }
  return (request) => {
    try {
      const response = handle(request)
      return response instanceof Promise ? response.catch((error) => logBug(error, request)) : response
    } catch (error) {
      return logBug(error, request)
    }
  }
}
