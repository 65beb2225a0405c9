/**
 * Entry file of a replica's RPC thread. It serves JSON-RPC from snapshots of the store, to callers over HTTP
 * and WebSocket and to gateways over the link.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installCommittedWasm, loadAddon } from '#cli/shared/core.ts'
import { configIn } from '#cli/shared/genesis-path.ts'
import { httpServerFor } from '#cli/shared/http.ts'
import { loggerFor, type LogSettings } from '#cli/shared/logging.ts'
import { secretIn, type SecretSettings } from '#cli/shared/secret.ts'
import { traceSpools } from '#cli/replica/trace-spools.ts'
import { type TlsSettings, transportFor } from '#cli/shared/tls.ts'
import { tracerFor, type TraceSettings } from '#cli/shared/traces.ts'
import { dropInstances } from '#wasm/evm.ts'
import { withSockets } from '#rpc/subscriptions/socket/sockets.ts'
import { urlOf } from '#lib/url-format.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createHeapMemory, joinMemories } from '#io/node/memory/memory.ts'
import { readShared } from '#io/node/memory/shared.ts'
import { createRandom } from '#io/node/random/random.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import { createWebSocketServer } from '#io/node/web-socket/server.ts'
import { startMemoryGuard } from '#io/memory-guard.ts'
import { createThreadMeter } from '#telemetry/node/process-meter.ts'
import type { Scope } from '#lib/scope.ts'
import {
  type RpcThreadRequest,
  type ApplierNotification,
  createSharedStatus,
} from '#store/progress/shared-status.ts'
import type { ComputeRequest, ComputeReply } from '#replica/rpc/compute/compute-messages.ts'
import { type ReplicaOptions, servingOf } from '#replica/rpc/options.ts'
import type { HttpListener } from '#io/net/http.ts'
import { type RpcService, startRpcService } from '#replica/rpc/server/rpc-service.ts'
import { relayTo } from '#replica/state-sync/serve/relay.ts'
import { runThread } from '#cli/shared/worker-entry.ts'
import type { RepositoryOptions } from '#snapshot/options.ts'
import { storeOpener } from '#cli/replica/reader-store.ts'

export interface AnswererThreadData {
  readonly options: ReplicaOptions &
    RepositoryOptions &
    LogSettings &
    SecretSettings &
    TlsSettings &
    TraceSettings
  readonly clientVersion: string
  readonly sharedStatus: SharedArrayBuffer
  readonly memory: SharedArrayBuffer
  readonly meterPort: MessagePort
  readonly applier: MessagePort
  /** Relays other members' state requests to the state sync thread. Undefined without that thread. */
  readonly copier: MessagePort | undefined
  /** Port to the compute queue, for heavy calls. Undefined without compute threads. */
  readonly compute: MessagePort | undefined
  /** Reports missing state keys to the main thread, which fetches them. Undefined without masters. */
  readonly cold: MessagePort | undefined
  /**
   * This thread's link address, the replica's number of links, and whether the address is free or still held
   * by the thread that this one replaces.
   */
  readonly link: { readonly address: string; readonly streams: number; readonly isFree: boolean }
  /** True if other threads listen on the same port. */
  readonly sharesPort: boolean
}

const CLOSE_GRACE_MS = 2_000
/**
 * Grace period for idle connections during a drain. A request may already be in flight on one; it is still
 * served, and the response closes the connection.
 */
const DRAIN_IDLE_MS = 1_000
/** How long a draining RPC thread may take to finish its requests. */
const DRAIN_TIMEOUT_MS = 10_000

const data = workerData as AnswererThreadData
const { options, memory, applier, link } = data

await runThread('rpc', async ({ scope, onOrder, say, end }) => {
  installCommittedWasm()
  const log = loggerFor(options.id, options)
  const meter = createThreadMeter(data.meterPort, 'rpc', scope)
  // Open message ports would keep the thread alive.
  scope.defer(() => {
    applier.close()
    data.copier?.close()
    data.compute?.close()
    data.cold?.close()
  })
  const openStore = storeOpener(options, { hasBase: data.cold !== undefined }, scope)
  const clock = createClock()
  const guard = startMemoryGuard(
    {
      memory: joinMemories(createHeapMemory(), { read: () => readShared(memory) }),
      clock,
      log,
      meter,
      shrink: dropInstances,
    },
    scope,
  )

  const random = createRandom()
  const sharedStatus = createSharedStatus(data.sharedStatus)
  const linkFree = Promise.withResolvers<void>()
  if (link.isFree) linkFree.resolve()
  scope.defer(() => linkFree.resolve())

  const serving = await startRpcService(
    {
      id: options.id,
      link: link.address,
      streams: link.streams,
      clientVersion: data.clientVersion,
      ...{ serve: servingOf(options).serve, prove: options.prove, secret: secretIn(options) },
      callGasMax: options.callGasMax,
      callTimeMaxMs: options.callTimeMaxMs,
      cacheBytes: options.cacheBytes,
      bodyBytesMax: options.bodyBytesMax,
      callerRequestsMax: options.callerRequestsMax,
      trustedProxies: options.trustedProxies,
    },
    {
      openStore,
      spools: traceSpools(options),
      missed: (cold) => data.cold?.postMessage(cold),
      serveState: data.copier && relayTo(createMailbox(data.copier)),
      config: configIn(options),
      sharedStatus,
      applier: createMailbox<RpcThreadRequest, ApplierNotification>(applier),
      transport: transportFor(options),
      clock,
      random,
      log,
      meter,
      memory: guard,
      tracer: await tracerFor(options, 'drover-replica', { clock, log, meter, scope }),
      renderMetrics: meter.render,
      linkFree: linkFree.promise,
      compute: data.compute && createMailbox<ComputeRequest, ComputeReply>(data.compute),
    },
    scope,
  )
  // If the replica is already serving, wait for the store. Otherwise this thread would reject requests that
  // the others serve.
  if (sharedStatus.isReady()) await serving.storeOpened
  const close = await listen(serving, scope)

  const drain = async (noticeMs: number): Promise<void> => {
    const draining = serving.drain()
    void draining.closed.then(() => say('linkReleased'))
    await clock.sleep(noticeMs, scope.signal)
    const tooLong = clock.sleep(DRAIN_TIMEOUT_MS, scope.signal)
    await Promise.all([
      close({ graceMs: DRAIN_TIMEOUT_MS, idleGraceMs: DRAIN_IDLE_MS }),
      Promise.race([draining.done, tooLong]),
    ])
    end()
  }
  onOrder((order) => {
    if (order.kind === 'openLink') linkFree.resolve()
    if (order.kind === 'drain') scope.spawn('drain', () => drain(order.noticeMs))
  })
  log.info('JSON-RPC server started', { http: urlOf(options), link: link.address })
})

type Close = HttpListener['close']

/**
 * Starts the HTTP server. The returned function stops accepting connections and gives open ones time to
 * finish.
 */
async function listen(serving: RpcService, scope: Scope): Promise<Close> {
  const { host, port, bodyBytesMax } = options
  const shared = data.sharesPort ? { shared: 'reusePort' as const } : {}
  const listener = await httpServerFor().listen(
    {
      kind: 'replica',
      link: options.link,
      host,
      port,
      bodyBytesMax,
      gate: serving.gate,
      onBroken: serving.onBroken,
      ...shared,
    },
    withSockets(
      serving.handle,
      serving.sockets,
      createWebSocketServer({ messageBytesMax: bodyBytesMax, sender: loadAddon() }),
    ),
  )
  let closing: Promise<void> | undefined
  const close: Close = (grace) => (closing ??= listener.close(grace))
  scope.defer(() => close({ graceMs: CLOSE_GRACE_MS }))
  return close
}
