/**
 * What an RPC thread serves at the replica's own port (`--port`): the endpoints for probes and scrapes, and JSON-RPC through
 * a gateway whose only member is this replica (`gateway.ts`).
 *
 * Most such ports never see a JSON-RPC caller, so the first one loads and starts that gateway.
 */
import {
  type HttpGate,
  type HttpHandler,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  offersUpgrade,
} from '#base/io/net/http.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import type { Meter } from '#base/io/meter.ts'
import { createGate } from '#ethereum/rpc/server/gate.ts'
import {
  type Endpoints,
  handleHttp,
  readyResponse,
  type RpcHttpResponse,
  text,
} from '#ethereum/rpc/server/http.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import type { OwnGateway, OwnPortDeps, OwnPortOptions } from './gateway.ts'

export interface OwnPort {
  /** Handles HTTP requests and WebSocket upgrades. */
  readonly handle: HttpHandler<HttpResponse | HttpUpgrade>
  /** Runs before `handle`, and delays a request at a resource limit. */
  readonly gate: HttpGate
  /** Called when a streamed response fails after `handle` has returned. */
  readonly onBroken: (cause: unknown) => void
}

/**
 * Creates the handlers of the port. They serve until the scope closes.
 *
 * @throws Fault options/invalid if `--trusted-proxies` is malformed
 */
export function createOwnPort(options: OwnPortOptions, deps: OwnPortDeps, scope: Scope): OwnPort {
  const { meter, memory, budget, clock, log } = deps
  const { delayed, responsesAborted, countRetry } = declareMetrics(meter)
  const gate = createGate(options, {
    countRetry,
    budget,
    clock,
    isLowOnMemory: () => memory?.isLowOnMemory() === true,
    onWait: (reason) => delayed.add(1, { reason }),
  })

  // Register the gateway's scope before the listener exists, so that it closes after that and finishes the open requests.
  const gatewayScope = openScope('own port')
  scope.spawn("serve the replica's port", () => gatewayScope.failed)
  scope.defer(() => gatewayScope.close())

  let starting: Promise<OwnGateway> | undefined
  const gateway = (): Promise<OwnGateway> =>
    (starting ??= import('./gateway.ts').then(({ startOwnGateway }) =>
      startOwnGateway(options, { ...deps, gate, pages }, gatewayScope),
    ))

  const endpoints: Endpoints<HttpRequest> = {
    post: async (request) => (await gateway()).http(request) as RpcHttpResponse,
    ready: ({ target }) => ready(target, deps),
    metrics: meter.render,
  }
  const pages: HttpHandler = (request) => handleHttp(request, undefined, endpoints)

  return {
    handle: (request) =>
      offersUpgrade(request, 'websocket')
        ? gateway().then(({ upgrade }) => upgrade(request))
        : pages(request),
    gate,
    onBroken(cause) {
      responsesAborted.add(1)
      log.warn('streamed response aborted', { error: messageOf(cause), code: faultCode(cause) })
    },
  }
}

function ready(target: string, { service, sharedStatus }: OwnPortDeps) {
  const state = /[?&]state=([^&]*)/.exec(target)?.[1]
  if (state !== undefined && state !== 'full') return text(400, 'state must be full')

  const lacking = sharedStatus.awaitsState() ? 'full state' : sharedStatus.copyProgress() && 'state history'
  const incomplete = state === 'full' && lacking ? `this replica does not have the ${lacking} yet` : undefined
  return readyResponse(service.notReadyReason() ?? incomplete, sharedStatus.shownCondition())
}

/** Declares the metrics of the port, so that they are 0 until it has a caller. */
function declareMetrics(meter: Meter) {
  const delayed = meter.counter(
    'drover_replica_requests_delayed_total',
    'Delayed requests: those that had to wait at a resource limit before they were processed, by reason.',
    { reason: ['memory', 'caller_limit', 'body_limit'] },
  )
  const responsesAborted = meter.counter(
    'drover_replica_responses_aborted_total',
    'Aborted responses: streamed responses that failed before they were complete.',
  )
  return { ...createEventMetrics(meter), delayed, responsesAborted }
}
