/**
 * Starts and connects the threads of a replica: the applier, state sync and compute threads, and its part in each RPC
 * thread (`rpc-parts.ts`). The replica's main thread runs the *compute queue*, which assigns the calls that RPC threads
 * offload to the compute threads.
 */
import { availableParallelism } from 'node:os'
import { memoryLimitBytes } from '#base/io/node/memory/memory.ts'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { ApplierThreadData } from '#service/replica/workers/applier.ts'
import type { ComputeThreadData } from '#service/replica/workers/compute.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  CANCELLED_BYTES,
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { type ComputeQueue, createComputeQueue } from '#replica/rpc/compute/compute-queue.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import type { MissingStateFetcher } from './missing-state.ts'
import type { Confirmer } from '#replica/rpc/portable/confirmer.ts'
import { clearSpools } from '#service/runtime/datadir/spools.ts'
import { THREAD_RESTART, openThreadSlot } from '#service/runtime/threads/thread-slot.ts'
import { type RpcParts, type RpcPartsOptions, startRpcParts } from './rpc-parts.ts'
import { portTo, spawnWriterThreads } from './writer-threads.ts'
import { openThread, type Thread, type ThreadSpec } from '#service/runtime/threads/worker.ts'
import type { TraceSettings } from '#service/runtime/telemetry/traces.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { exportSaturation } from '#service/runtime/telemetry/saturation.ts'

const COMPUTE_THREADS_MAX = 64
/** The heap limit of a compute thread. */
const COMPUTE_HEAP_MB = 512
/**
 * The size of a compute thread's young generation. By default, V8 would grow it to 64 MB during large
 * responses, and keep the buffers of dead objects until it is full.
 */
const COMPUTE_YOUNG_MB = 3

export interface ReplicaThreadsOptions extends RpcPartsOptions {
  readonly replica: ApplierThreadData['options'] & TraceSettings
  readonly clientVersion: string
  /** The process's memory usage, which the main thread keeps current. */
  readonly memory: SharedArrayBuffer
  readonly sharedStatus: SharedArrayBuffer
  readonly missingState: MissingStateFetcher | undefined
  readonly confirmer: Confirmer
}

/** Starts all threads of a replica, and resolves once they are running. They stop with the scope. */
export async function startReplicaThreads(
  options: ReplicaThreadsOptions,
  { log, clock, meter, scope }: Pick<Runtime, 'log' | 'clock' | 'meter' | 'scope'>,
): Promise<RpcParts> {
  // Compute threads are restarted indefinitely. They run callers' heavy calls, and a call that runs out of
  // memory must not bring down the process, however often it is repeated.
  const computeDeps = { clock, log, restarts: new RestartPolicy(THREAD_RESTART), restartsMax: Infinity }

  const { replica, clientVersion, sharedStatus, memory } = options
  const pools = { rpc: options.rpcThreads.count, compute: computeThreads(replica) }
  exportSaturation('replica', pools, { clock, meter, scope })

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
  scope.signal.throwIfAborted()
  clearSpools(replica)

  // Start the threads in parallel, which cuts the startup time to a third. LMDB's writer must open the store
  // first (store/lmdb), so the other threads wait for a message from the applier.
  const data = { options: replica, sharedStatus, memory }
  const { applier, stateSyncThread } = spawnWriterThreads(data, { meter, scope })
  // Wait for the state sync thread. It is the writer of the database into which the full state is downloaded,
  // and must open that database first.
  await stateSyncThread?.started

  /** Creates the message ports between the replica's threads and its part in one RPC thread. */
  const connectPart = (closed: Promise<void>) => ({
    ...data,
    clientVersion,
    meterPort: meter.connectThread(),
    applier: portTo(applier),
    stateSyncPort: stateSyncThread && portTo(stateSyncThread),
    compute: computeThreads(replica) > 0 ? connectQueue(queue, closed) : undefined,
    missingKeysPort: options.missingState?.connect(),
    evidencePort: connectEvidence(options.confirmer),
  })

  const computeSlot =
    computeThreads(replica) > 0
      ? openThreadSlot('compute', () => startComputeThread('permanent'), computeDeps, scope)
      : undefined
  const [parts] = await Promise.all([
    startRpcParts(options, connectPart, { clock, scope }),
    applier.started,
    computeSlot,
  ])
  return parts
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

/** Creates the port through which an RPC thread offloads calls, until `closed` resolves. */
function connectQueue(queue: ComputeQueue, closed: Promise<void>): MessagePort {
  const { port1, port2 } = new MessageChannel()
  const removeFromQueue = queue.addRpcThread(createMailbox(port1))
  void closed.then(() => {
    removeFromQueue()
    port1.close()
  })
  return port2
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
    entry: new URL('./workers/compute.ts', import.meta.url),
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

type ThreadCounts = Pick<ReplicaThreadsOptions['replica'], 'computeThreads' | 'memoryMaxBytes'>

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
