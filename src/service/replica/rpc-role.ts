/**
 * The replica's part in an RPC thread (`serving/role.ts`). It serves JSON-RPC from the store: to callers at the
 * replica's port, to other gateways over the link, and to the gateway worker in this thread, if there is one.
 */
import type { MessagePort } from 'node:worker_threads'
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
import { createSharedStatus } from '#store/progress/shared-status.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import { startRpcService } from '#replica/rpc/server/rpc-service.ts'
import { relayTo } from '#replica/state-sync/serve/relay.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import type { NoMethods } from '#base/io/channel.ts'
import type { RoleContext } from '#service/serving/role.ts'
import {
  type ConnectionCount,
  type ConnectionMethods,
  receiveConnections,
} from '#service/serving/shared-ports.ts'
import { type DamageAlarm, raiseOnDamage } from '#service/repair/damage-alarm.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import { recordAccusation } from '#service/repair/accusation.ts'
import type { OwnPortDeps } from '#service/replica/own-port/gateway.ts'
import { createOwnPort } from '#service/replica/own-port/own-port.ts'
import { storeOpener } from '#service/replica/reader-store.ts'

/** What the part receives once, when it starts. "Main thread" means the replica's own (`replica.ts`). */
export interface ReplicaSetup {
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
  readonly connections: ConnectionCount
  /** Set if the thread also serves a gateway, and so must outlive a damaged store. */
  readonly damageAlarm: DamageAlarm | undefined
}

/** What a part serves to the replica's main thread. */
export interface ReplicaPartMethods extends ConnectionMethods {
  /** Makes `/ready` fail, and stops accepting requests from gateways. Resolves when their open requests are served. */
  drain(): Promise<void>
  closeListener(grace: Parameters<Close>[0]): Promise<void>
}

type Context = RoleContext<ReplicaPartMethods, NoMethods>
type Close = HttpListener['close']

/** Grace period for open requests when the replica stops without a drain. */
const CLOSE_GRACE_MS = 2_000

/** Starts serving the store in this thread, until the scope closes. */
export async function serveReplica(data: ReplicaSetup, context: Context): Promise<void> {
  const { owner, shared, scope } = context
  const { options, memory, applier, link } = data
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
  const damaged = data.damageAlarm && raiseOnDamage(data.damageAlarm, scope)
  // The EVM caches state, and the next store of this thread may be another one.
  scope.defer(dropInstances)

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
      damaged,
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

  damaged?.addEventListener('abort', () => service.local()?.disconnect())
  shared.localReplica = service.local
  scope.defer(() => {
    shared.localReplica = undefined
  })

  // If the replica is already serving, listen only once the store is open. Otherwise this thread would reject
  // requests that the other threads could serve.
  if (sharedStatus.isReady()) await service.storeOpened
  const portDeps = { service, sharedStatus, clock, random, log, meter, memory: guard, budget }
  owner.serve({ drain: () => service.drain().done, closeListener: await listen(data, portDeps, context) })
  log.info('JSON-RPC server started', { http: urlOf(options), thread: link.slot })
}

/**
 * Starts the HTTP server. The returned function stops accepting connections and gives open ones time to
 * finish.
 */
async function listen(
  { options, link, connections }: ReplicaSetup,
  deps: OwnPortDeps,
  { owner, scope }: Context,
): Promise<Close> {
  const { host, port, bodyBytesMax } = options
  const { handle, gate, onBroken } = createOwnPort(options, deps, scope)
  const httpWorker = { count: link.streams, source: receiveConnections(owner, connections) }
  const listener = await httpServerFor({ ...options, httpWorker }).listen(
    {
      kind: 'replica',
      link: link.address,
      host,
      port,
      bodyBytesMax,
      budget: deps.budget,
      gate,
      onBroken,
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
