/**
 * Starts the gateway behind a replica's own port. Its only member is the replica in its thread. It has no way to
 * reach any other, so a caller of this port cannot bypass the API keys that guard the nodes. Nor does it join a cluster, so no
 * status, member list or `drover_gateway_*` metric shows it.
 */
import type { Clock } from '#base/io/clock.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { Meter, ScrapableMeter } from '#base/io/meter.ts'
import type { HttpHandler, HttpResponse, HttpUpgrade } from '#base/io/net/http.ts'
import type { Transport } from '#base/io/net/transport.ts'
import { createWebSocketServer } from '#base/io/node/web-socket/server.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import type { RpcGate } from '#ethereum/rpc/server/gate.ts'
import { withSockets } from '#ethereum/rpc/subscriptions/socket/sockets.ts'
import { startGatewayWorker } from '#gateway/gateway.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { RpcService } from '#replica/rpc/server/rpc-service.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

export type OwnPortOptions = Omit<ReplicaOptions, 'dataPath'>

export interface OwnPortDeps {
  readonly service: Pick<RpcService, 'sole' | 'notReadyReason'>
  readonly sharedStatus: SharedStatus
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: ScrapableMeter
  readonly memory?: MemoryGuard
  readonly budget?: MemoryBudget
}

export interface OwnGateway {
  /** Handles a JSON-RPC request over HTTP. */
  readonly http: HttpHandler
  /** Handles a request that offers an upgrade to a WebSocket. */
  readonly upgrade: HttpHandler<HttpResponse | HttpUpgrade>
}

const NO_NETWORK: Transport = {
  listen: () => Promise.reject(new Error("the gateway of a replica's port opens no port")),
  connect: () => Promise.reject(new Error("the gateway of a replica's port connects to no member")),
}

/**
 * Starts the gateway, which serves until the scope closes.
 *
 * @param deps.gate the port's gate, which also admits WebSocket messages
 * @param deps.pages handles an upgrade at a path without WebSockets
 */
export function startOwnGateway(
  options: OwnPortOptions,
  deps: OwnPortDeps & { readonly gate: RpcGate; readonly pages: HttpHandler },
  scope: Scope,
): OwnGateway {
  const { service, gate, pages, clock, random, log, memory, budget } = deps

  const gateway = startGatewayWorker(
    {
      ...options,
      processes: 1,
      lenientParams: false,
      replicas: [],
      masters: [],
      followNode: 'never',
      secret: undefined,
      // No call reaches a node, so let the replica explain that. The policy would name an option that a replica lacks.
      forwardMethods: ['*', 'jsTracers'],
      // A replica limits requests for each caller, and by its memory.
      requestsInFlightMax: Infinity,
      requestsQueuedMax: 0,
      // The replica has its own cache.
      cacheBytes: 0,
    },
    {
      sole: service.sole,
      directory: createDirectory({ replica: [], master: [] }),
      transport: NO_NETWORK,
      // Log only errors, because the other lines would describe a gateway that the operator has not started.
      log: { ...silent, error: log.error },
      meter: withoutGatewayMetrics(deps.meter),
      clock,
      random,
      ...(memory && { memory }),
      ...(budget && { budget }),
    },
    scope,
  )

  // Reject the subscriptions that only a node can serve, which would otherwise stay silent.
  const sockets = { ...gateway.sockets, gate, pending: undefined, clientSubscriptions: undefined }
  const server = createWebSocketServer({ messageBytesMax: options.messageBytesMax, budget })
  return { http: gateway.handle, upgrade: withSockets(pages, sockets, server) }
}

/** Returns a meter that discards the `drover_gateway_*` metrics, and keeps those that gateways and replicas share. */
function withoutGatewayMetrics(meter: ScrapableMeter): ScrapableMeter {
  const discarded = createMeterRegistry()
  const meterOf = (name: string): Meter => (name.startsWith('drover_gateway_') ? discarded : meter)
  return {
    ...discarded,
    counter: ((...declared: Parameters<Meter['counter']>) =>
      meterOf(declared[0]).counter(...declared)) as Meter['counter'],
    additiveGauge: (name, help) => meterOf(name).additiveGauge(name, help),
  }
}
