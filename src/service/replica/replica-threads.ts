/**
 * Starts and connects the threads of a replica: the applier, state sync, compute and RPC threads. The main
 * thread runs the *compute queue*, which assigns the calls that RPC threads offload to the compute threads.
 *
 * Each RPC thread has four connections. It receives its share of the internal port's sockets from the main
 * thread, exchanges messages with the applier and with the compute queue, and sends its metrics.
 */
import { availableParallelism } from 'node:os'
import { memoryLimitBytes } from '#base/io/node/memory/memory.ts'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { RpcThreadData } from '#service/replica/workers/rpc.ts'
import type { ApplierThreadData } from '#service/replica/workers/applier.ts'
import type { ComputeThreadData } from '#service/replica/workers/compute.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { PortClaim } from '#base/io/node/net/port-claim.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  CANCELLED_BYTES,
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { type ComputeQueue, createComputeQueue } from '#replica/rpc/compute/compute-queue.ts'
import { createThreadChannel, type ThreadChannel } from '#base/io/node/net/thread-channel.ts'
import { PORT_OF, type ServiceName } from '#cluster/net/handshake-machine.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import { loadAddon } from '#service/runtime/wasm.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { MissingStateFetcher } from './missing-state.ts'
import type { Confirmer } from '#replica/rpc/portable/confirmer.ts'
import { clearSpools } from '#service/runtime/datadir/spools.ts'
import { THREAD_RESTART, openThreadSlot, type ThreadSlot } from './thread-slot.ts'
import { portTo, spawnWriterThreads } from './writer-threads.ts'
import { openThread, type Thread, type ThreadSpec } from '#service/runtime/threads/worker.ts'
import { YOUNG_GENERATION_MB } from '#service/runtime/threads/young-generation.ts'
import type { TraceSettings } from '#service/runtime/telemetry/traces.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { exportSaturation } from '#service/runtime/telemetry/saturation.ts'

const RPC_THREADS_MAX = 8
const COMPUTE_THREADS_MAX = 64
/** The heap limit of a compute thread. */
const COMPUTE_HEAP_MB = 512
/**
 * The size of a compute thread's young generation. By default, V8 would grow it to 64 MB during large
 * responses, and keep the buffers of dead objects until it is full.
 */
const COMPUTE_YOUNG_MB = 3
/**
 * The limits of an RPC thread's young generation: a size in MB, and a share of the process's memory. The
 * lower of the two applies. A larger young generation saves no CPU.
 */
const RPC_YOUNG = { mbMax: YOUNG_GENERATION_MB, share: 0.02 }

export interface ReplicaThreadsOptions {
  readonly replica: ApplierThreadData['options'] & TraceSettings
  readonly clientVersion: string
  /** The public JSON-RPC port. */
  readonly port: Pick<PortClaim, 'port' | 'canShare'>
  /** The port for gateways and other members. */
  readonly internalPort: ProcessPort
  /** The process's memory usage, which the main thread keeps current. */
  readonly memory: SharedArrayBuffer
  readonly sharedStatus: SharedArrayBuffer
  readonly missingState: MissingStateFetcher | undefined
  readonly confirmer: Confirmer
}

export interface ReplicaThreads {
  /** Stops accepting requests, finishes the open ones, and stops all RPC threads. */
  drain(noticeMs: number): Promise<void>
}

/** Starts all threads of a replica, and resolves once they are running. They stop with the scope. */
export async function startReplicaThreads(
  options: ReplicaThreadsOptions,
  { log, clock, meter, scope }: Pick<Runtime, 'log' | 'clock' | 'meter' | 'scope'>,
): Promise<ReplicaThreads> {
  const slotDeps = (restartsMax: number) => ({
    clock,
    log,
    restarts: new RestartPolicy(THREAD_RESTART),
    restartsMax,
  })
  const rpcDeps = slotDeps(replicaRpcLimits.threadRestartsMax.value)
  // Compute threads are restarted indefinitely. They run callers' heavy calls, and a call that runs out of
  // memory must not bring down the process, however often it is repeated.
  const computeDeps = slotDeps(Number.POSITIVE_INFINITY)

  const { replica, sharedStatus } = options
  // Each RPC thread is one *stream* of the link to a gateway. There is only one unless threads can share the
  // public port.
  const streams = options.port.canShare ? rpcThreads(replica) : 1
  exportSaturation('replica', { rpc: streams, compute: computeThreads(replica) }, { clock, meter, scope })

  const threads = trackThreads(scope)
  const startComputeThread = (kind: ComputeThreadKind): Promise<Thread> =>
    threads.start(() => computeThreadSpec(options, { queue, kind }, meter.connectThread()))
  const queue: ComputeQueue = createComputeQueue(replica, {
    clock,
    log,
    meter,
    supply: options.missingState?.supply,
    onWorkers: createSharedStatus(sharedStatus).setComputeThreads,
    extraWorkers: {
      max: computeThreads(replica) - 1,
      async run() {
        const thread = await startComputeThread('extra')
        // Only log a failure, because the queue starts another extra thread when it needs one.
        await thread.stopped.catch((error) =>
          log.error('compute thread failed', { reason: messageOf(error) }),
        )
        await thread.exited
      },
    },
  })
  clearSpools(replica)

  // Start the threads in parallel, which cuts the startup time to a third. LMDB's writer must open the store
  // first (store/lmdb), so the other threads wait for a message from the applier.
  const data = { options: replica, sharedStatus, memory: options.memory }
  const { applier, stateSyncThread } = spawnWriterThreads(data, { meter, scope })
  // Wait for the state sync thread. It is the writer of the database into which the full state is downloaded,
  // and must open that database first.
  await stateSyncThread?.started

  const { address, localAddress } = options.internalPort
  const channels = new WeakMap<Thread, ThreadChannel>()
  const startRpcThread = (slot: number): Promise<Thread> =>
    threads.start(() => {
      const channel = createThreadChannel(loadAddon())
      const spec = rpcThreadSpec(options, {
        queue,
        channel,
        meterPort: meter.connectThread(),
        link: { address, localAddress, slot, streams },
        applier: portTo(applier),
        stateSyncPort: stateSyncThread && portTo(stateSyncThread),
      })
      return { ...spec, onStart: (thread) => channels.set(thread, channel) }
    })

  // Hand each incoming link connection to the RPC thread that it names. If that thread cannot take the socket, the
  // main thread responds that the service is unavailable.
  const slots: ThreadSlot[] = []
  options.internalPort.divert((arrival) => {
    const slot = PORT_OF[arrival.service as ServiceName] === 'link' ? slots[arrival.thread] : undefined
    return slot !== undefined && channels.get(slot.thread())?.send(arrival) === true
  })

  const rpcSlots = Array.from({ length: streams }, async (_, index) => {
    slots[index] = await openThreadSlot(`rpc ${index}`, () => startRpcThread(index), rpcDeps, scope)
  })
  const computeSlot =
    computeThreads(replica) > 0
      ? openThreadSlot('compute', () => startComputeThread('permanent'), computeDeps, scope)
      : undefined
  await Promise.all([...rpcSlots, applier.started, computeSlot])

  return {
    async drain(noticeMs) {
      for (const slot of slots) slot.detach()
      for (const slot of slots) slot.thread().send({ kind: 'drain', noticeMs })
      await Promise.all(slots.map((slot) => slot.thread().exited))
    },
  }
}

interface TrackedThreadSpec extends ThreadSpec {
  /** Called when the thread has started. */
  readonly onStart?: (thread: Thread) => void
  /** Called when the thread has exited. */
  readonly onExit: () => void
}

/** Tracks the running threads and stops them with the scope. */
function trackThreads(scope: Scope) {
  const alive = new Set<Thread>()
  scope.defer(async () => {
    for (const thread of alive) thread.stop()
    await Promise.all([...alive].map(({ exited }) => exited))
  })

  return {
    async start(createSpec: () => TrackedThreadSpec): Promise<Thread> {
      // Start no thread once the scope is closing, because nothing would stop it.
      scope.signal.throwIfAborted()

      const spec = createSpec()
      const thread = openThread(spec)
      alive.add(thread)
      void thread.exited.then(() => {
        alive.delete(thread)
        spec.onExit()
      })

      await thread.started
      spec.onStart?.(thread)
      return thread
    },
  }
}

interface RpcThreadLinks extends Pick<RpcThreadData, 'meterPort' | 'link' | 'applier' | 'stateSyncPort'> {
  readonly queue: ComputeQueue
  readonly channel: ThreadChannel
}

/** Creates the message ports of a new RPC thread, and returns the specification with which to start it. */
function rpcThreadSpec(options: ReplicaThreadsOptions, links: RpcThreadLinks): TrackedThreadSpec {
  const { queue, channel, meterPort, link, applier, stateSyncPort } = links
  const { replica, clientVersion, sharedStatus, memory, port } = options

  const computeChannel = computeThreads(replica) > 0 ? new MessageChannel() : undefined
  const missingKeysPort = options.missingState?.connect()
  const evidencePort = connectEvidence(options.confirmer)
  const removeFromQueue = computeChannel && queue.addRpcThread(createMailbox(computeChannel.port1))

  const data = {
    options: { ...replica, port: port.port },
    clientVersion,
    sharedStatus,
    memory,
    meterPort,
    applier,
    link,
    sockets: channel.end,
    compute: computeChannel?.port2,
    missingKeysPort,
    evidencePort,
    stateSyncPort,
    sharesPort: port.canShare,
  } satisfies RpcThreadData

  return {
    name: `rpc ${link.slot}`,
    entry: threadFile('rpc'),
    resourceLimits: {
      maxYoungGenerationSizeMb: Math.min(RPC_YOUNG.mbMax, Math.ceil(RPC_YOUNG.share * memoryMb(replica))),
    },
    data,
    transfer: [
      meterPort,
      applier,
      stateSyncPort,
      computeChannel?.port2,
      missingKeysPort,
      evidencePort,
      channel.end,
    ].filter((one) => typeof one === 'object'),
    onExit() {
      removeFromQueue?.()
      computeChannel?.port1.close()
      channel.close()
    },
  }
}

/** The `permanent` compute thread always runs. The queue starts `extra` threads under load, and stops them again. */
type ComputeThreadKind = 'permanent' | 'extra'

/** Creates the message ports of a new compute thread, and returns the specification with which to start it. */
function computeThreadSpec(
  { replica, clientVersion, sharedStatus, missingState, confirmer }: ReplicaThreadsOptions,
  { queue, kind }: { readonly queue: ComputeQueue; readonly kind: ComputeThreadKind },
  meterPort: MessagePort,
): TrackedThreadSpec {
  const { port1, port2 } = new MessageChannel()
  const cancelled = new SharedArrayBuffer(CANCELLED_BYTES)
  const missingKeysPort = missingState?.connect()
  const evidencePort = connectEvidence(confirmer)
  let removeFromQueue: (() => void) | undefined

  return {
    name: 'compute',
    entry: threadFile('compute'),
    data: {
      options: replica,
      clientVersion,
      sharedStatus,
      meterPort,
      cancelled,
      queue: port2,
      missingKeysPort,
      evidencePort,
    } satisfies ComputeThreadData,
    transfer: [meterPort, port2, evidencePort, missingKeysPort].filter((port) => port !== undefined),
    resourceLimits: { maxOldGenerationSizeMb: COMPUTE_HEAP_MB, maxYoungGenerationSizeMb: COMPUTE_YOUNG_MB },
    onStart(thread) {
      const box = createMailbox<ComputeJob, ComputeJobResult>(port1)
      removeFromQueue = queue.addWorker({
        box,
        cancelled: createCancelFlag(cancelled),
        kill: () => thread.kill(),
        stop: kind === 'extra' ? () => thread.stop() : undefined,
      })
    },
    onExit() {
      removeFromQueue?.()
      port1.close()
    },
  }
}

/**
 * Creates the port through which a thread exchanges the node's confirmations of portable calls with the main
 * thread. The port closes when that thread exits.
 */
function connectEvidence(confirmer: Confirmer): MessagePort {
  const { port1, port2 } = new MessageChannel()
  const removeThread = confirmer.addThread(createMailbox(port1))
  port1.once('close', removeThread).unref()
  return port2
}

type ThreadCounts = Pick<ReplicaThreadsOptions['replica'], 'rpcThreads' | 'computeThreads' | 'memoryMaxBytes'>

/** Returns the number of RPC threads: the configured one, or by default one for every two cores. */
function rpcThreads(replica: ThreadCounts): number {
  if (replica.rpcThreads > 0) return replica.rpcThreads
  return Math.max(1, Math.min(RPC_THREADS_MAX, Math.floor(availableParallelism() / 2)))
}

/**
 * Returns the most compute threads: the configured number, or by default one for each core, as far as their
 * heaps fit into memory. Both the cores and the memory are those that the process's cgroup allows.
 */
function computeThreads(replica: ThreadCounts): number {
  const heaps = Math.floor(memoryMb(replica) / COMPUTE_HEAP_MB)
  return replica.computeThreads ?? Math.max(1, Math.min(COMPUTE_THREADS_MAX, availableParallelism(), heaps))
}

function memoryMb({ memoryMaxBytes }: ThreadCounts): number {
  return memoryLimitBytes(memoryMaxBytes) / (1024 * 1024)
}

function threadFile(name: string): URL {
  return new URL(`./workers/${name}.ts`, import.meta.url)
}
