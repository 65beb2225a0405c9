/**
 * Entry file of a replica's RPC thread. It serves JSON-RPC from the store, to callers over HTTP and WebSocket
 * and to gateways over the link.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { type GenesisSettings, genesisSource } from '#service/runtime/genesis-file.ts'
import { httpServerFor } from '#service/runtime/ports/http.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { openDivertedPort, type ProcessPort } from '#service/runtime/ports/port.ts'
import { type ChannelEnd, receiveSockets } from '#base/io/node/net/thread-channel.ts'
import { resolveSecret, type SecretSettings } from '#service/runtime/credentials/secret.ts'
import { openSpools } from '#service/runtime/datadir/spools.ts'
import { type TlsSettings, transportFor } from '#service/runtime/credentials/tls.ts'
import { tracerFor, type TraceSettings } from '#service/runtime/telemetry/traces.ts'
import { dropInstances, nativeEvmBytes } from '#ethereum/revm/evm.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { releaseWhenIdle, threadUsage } from '#base/io/node/memory/idle-release.ts'
import { collectGarbage, createHeapMemory, joinMemories } from '#base/io/node/memory/memory.ts'
import { readShared } from '#base/io/node/memory/shared.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createMemoryBudget } from '#base/io/memory-budget.ts'
import { startMemoryGuard } from '#base/io/memory-guard.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import type { Scope } from '#base/lib/scope.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import { startRpcService } from '#replica/rpc/server/rpc-service.ts'
import { relayTo } from '#replica/state-sync/serve/relay.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import { recordAccusation } from '#service/repair/accusation.ts'
import type { OwnPortDeps } from '#service/replica/own-port/gateway.ts'
import { createOwnPort } from '#service/replica/own-port/own-port.ts'
import { storeOpener } from '#service/replica/reader-store.ts'

export interface RpcThreadData {
  readonly options: ReplicaOptions &
    GenesisSettings &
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
  readonly stateSyncPort: MessagePort | undefined
  /**
   * Port to the main thread's queue that assigns heavy calls to compute threads. Undefined without compute
   * threads.
   */
  readonly compute: MessagePort | undefined
  /** Reports missing state keys to the main thread, which fetches them. Undefined without masters. */
  readonly missingKeysPort: MessagePort | undefined
  /** Port to the main thread, which gathers the node's confirmations of portable calls. */
  readonly evidencePort: MessagePort
  /** The addresses of the replica's internal port, this thread's number there, and the number of RPC threads. */
  readonly link: Pick<ProcessPort, 'address' | 'localAddress'> & {
    readonly slot: number
    readonly streams: number
  }
  /** Delivers the sockets of the internal port that this thread serves. */
  readonly sockets: ChannelEnd
  /** True if other threads listen on the same port. */
  readonly sharesPort: boolean
}

/** Grace period for open requests when the thread stops without a drain. */
const CLOSE_GRACE_MS = 2_000
/**
 * Grace period for idle connections during a drain. A request may already be in flight on one; it is still
 * served, and the response closes the connection.
 */
const DRAIN_IDLE_MS = 1_000
/** How long a draining RPC thread may take to finish its requests. */
const DRAIN_TIMEOUT_MS = 10_000

const data = workerData as RpcThreadData
const { options, memory, applier, link } = data

await runThread('rpc', async ({ scope, onCommand, stop }) => {
  installPrebuiltWasm()
  const log = loggerFor(options.id, options)
  const meter = createThreadMeter(data.meterPort, 'rpc', scope)

  // Close the message ports with the scope, because open ports would keep the thread alive.
  scope.defer(() => {
    applier.close()
    data.stateSyncPort?.close()
    data.compute?.close()
    data.missingKeysPort?.close()
    data.evidencePort.close()
  })

  const openStore = storeOpener(options, { hasBase: data.missingKeysPort !== undefined }, scope)
  const clock = createClock()

  // Free the EVM's memory under memory pressure, and when the thread is idle.
  const threadMemory = joinMemories(createHeapMemory(), { read: () => readShared(memory) })
  const guard = startMemoryGuard({ memory: threadMemory, clock, log, meter, shrink: dropInstances }, scope)
  const release = (): void => {
    dropInstances()
    collectGarbage()
  }
  const use = () => threadUsage(nativeEvmBytes())
  scope.spawn('release memory', (signal) => releaseWhenIdle({ use, release, clock }, signal))

  // Receive the link connections that the main thread diverts from the internal port to this thread.
  const random = createRandom()
  const sharedStatus = createSharedStatus(data.sharedStatus)
  const port = await openDivertedPort(
    { kind: 'link', name: options.id, services: ['link', 'state'], listen: link.localAddress },
    options,
    { log, clock, random, scope },
  )
  await receiveSockets(data.sockets, port.receive, scope)

  const budget = createMemoryBudget(threadMemory.read(), guard, () => link.streams)
  const service = await startRpcService(
    {
      ...options,
      link: port,
      streams: link.streams,
      clientVersion: data.clientVersion,
      secret: resolveSecret(options),
    },
    {
      openStore,
      spools: openSpools(options),
      missed: data.missingKeysPort && ((keys) => data.missingKeysPort?.postMessage(keys)),
      evidence: new Evidence(createMailbox(data.evidencePort), { clock, random }),
      serveState: data.stateSyncPort && relayTo(createMailbox(data.stateSyncPort)),
      onAccused: (reason) => recordAccusation(options.dataPath, reason),
      config: genesisSource(options)?.config,
      sharedStatus,
      applier: createMailbox(applier),
      transport: transportFor(options),
      clock,
      random,
      log,
      meter,
      memory: guard,
      budget,
      tracer: await tracerFor(options, 'drover-replica', { clock, log, meter, scope }),
      nextTurn: setImmediate,
      compute: data.compute && createMailbox(data.compute),
    },
    scope,
  )

  // If the replica is already serving, listen only once the store is open. Otherwise this thread would reject
  // requests that the other threads could serve.
  if (sharedStatus.isReady()) await service.storeOpened
  const close = await listen(
    { service, sharedStatus, clock, random, log, meter, memory: guard, budget },
    scope,
  )

  /**
   * Stops accepting requests from gateways at once, and from other callers after `noticeMs`. Ends the thread when
   * the open requests are served or have timed out.
   */
  const drain = async (noticeMs: number): Promise<void> => {
    const draining = service.drain()
    await clock.sleep(noticeMs, scope.signal)
    const timeout = clock.sleep(DRAIN_TIMEOUT_MS, scope.signal)
    await Promise.all([
      close({ graceMs: DRAIN_TIMEOUT_MS, idleGraceMs: DRAIN_IDLE_MS }),
      Promise.race([draining.done, timeout]),
    ])
    stop()
  }

  onCommand((command) => {
    if (command.kind === 'drain') scope.spawn('drain', () => drain(command.noticeMs))
  })
  log.info('JSON-RPC server started', { http: urlOf(options), thread: link.slot })
})

type Close = HttpListener['close']

/**
 * Starts the HTTP server. The returned function stops accepting connections and gives open ones time to
 * finish.
 */
async function listen(deps: OwnPortDeps, scope: Scope): Promise<Close> {
  const { host, port, bodyBytesMax } = options
  const shared = data.sharesPort ? { shared: 'reusePort' as const } : {}
  const { handle, gate, onBroken } = createOwnPort(options, deps, scope)
  const listener = await httpServerFor(options).listen(
    {
      kind: 'replica',
      link: link.address,
      host,
      port,
      bodyBytesMax,
      budget: deps.budget,
      gate,
      onBroken,
      ...shared,
    },
    handle,
  )

  let closing: Promise<void> | undefined
  const close: Close = (grace) => {
    closing ??= listener.close(grace)
    return closing
  }
  scope.defer(() => close({ graceMs: CLOSE_GRACE_MS }))
  return close
}
