/**
 * Starts and connects the threads of a replica: the applier, state sync, compute and RPC threads.
 *
 * Each RPC thread has its own link, a mailbox to the applier, a mailbox to the compute queue, and a port for
 * its metrics. During a graceful restart, an RPC thread keeps serving until its successor listens on the same
 * port, so no request is rejected.
 */
import { availableParallelism } from 'node:os'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { AnswererThreadData } from '#cli/replica/workers/rpc.ts'
import type { ApplierThreadData } from '#cli/replica/workers/applier.ts'
import type { ComputerThreadData } from '#cli/replica/workers/compute.ts'
import { Fault } from '#lib/fault.ts'
import type { PortClaim } from '#io/node/net/port-claim.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import type { Scope } from '#lib/scope.ts'
import {
  CANCELLED_BYTES,
  type ComputeRequest,
  type ComputeJobResult,
  type ComputeJob,
  type ComputeReply,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { type ComputeQueue, createComputeQueue } from '#replica/rpc/compute/compute-queue.ts'
import { streamAddress } from '#link/codec/link.ts'
import type { ColdState } from './cold-state.ts'
import { wantsCopier } from './state-copy.ts'
import { emptyTraceSpools } from './trace-spools.ts'
import { countRestarts, openThreadSlot, type ThreadSlot } from './thread-slot.ts'
import { holdThread, openThread, type Thread, type ThreadPlan } from '#cli/shared/worker.ts'
import type { TraceSettings } from '#cli/shared/traces.ts'
import type { Runtime } from '#cli/shared/runtime.ts'
import { usesSnapshots } from '#cli/snapshot/support/places.ts'

const ANSWER_THREADS_MAX = 8
const COMPUTER_HEAP_MB = 512
/**
 * V8 would grow the young generation to 64 MB during large responses, and keep the buffers of dead objects
 * until it is full.
 */
const COMPUTER_YOUNG_MB = 3
/** Enough for one page of state leaves. V8 would use four times as much. */
const COPIER_YOUNG_MB = 48

export interface ReplicaThreadsOptions {
  readonly replica: ApplierThreadData['options'] & TraceSettings
  readonly clientVersion: string
  readonly port: Pick<PortClaim, 'port' | 'canShare'>
  readonly memory: SharedArrayBuffer
  readonly sharedStatus: SharedArrayBuffer
  readonly cold: ColdState | undefined
}

export interface ReplicaThreads {
  /** Stops accepting requests, finishes the open ones, and stops all RPC threads. */
  drain(noticeMs: number): Promise<void>
  /** Restarts the RPC threads one at a time. @throws Fault replica/port-not-shared */
  renew(): Promise<void>
}

/** Starts all threads of a replica, and resolves once they are running. They stop with the scope. */
export async function startReplicaThreads(
  options: ReplicaThreadsOptions,
  { log, clock, meter, scope }: Pick<Runtime, 'log' | 'clock' | 'meter' | 'scope'>,
): Promise<ReplicaThreads> {
  const deps = { clock, log, restarts: countRestarts(clock) }
  // Compute threads are restarted indefinitely. They run callers' heavy calls, and a call that runs out of
  // memory must not bring down the process, however often it is repeated.
  const patiently = { clock, log, restarts: countRestarts(clock, Number.POSITIVE_INFINITY) }
  const { replica, sharedStatus } = options
  const streams = options.port.canShare ? rpcThreads(replica) : 1
  const queue = createComputeQueue(replica, { clock, log, meter, supply: options.cold?.supply })
  emptyTraceSpools(replica)
  const pool = createPool(scope)

  // All threads start in parallel, which cuts the startup time to a third. LMDB's writer must open the store
  // first (store/lmdb), so the other threads wait for its message.
  const data = { options: replica, sharedStatus, memory: options.memory }
  const holdWriter = (plan: Omit<ThreadPlan, 'data'>, copierPort?: MessagePort): Thread => {
    const meterPort = meter.connectThread()
    return holdThread(scope, {
      ...plan,
      data: { ...data, meterPort, copier: copierPort } satisfies ApplierThreadData,
      transfer: copierPort ? [meterPort, copierPort] : [meterPort],
    })
  }
  const takesState = wantsCopier(replica) || replica.found?.state !== undefined
  const copier =
    takesState || usesSnapshots(replica)
      ? holdWriter({
          name: 'state-sync',
          entry: threadFile('state-sync'),
          resourceLimits: { maxYoungGenerationSizeMb: COPIER_YOUNG_MB },
        })
      : undefined
  const applier = holdWriter(
    { name: 'applier', entry: threadFile('applier') },
    copier && takesState ? portTo(copier) : undefined,
  )
  await copier?.started // it is the writer of the synced state, and must open it first

  const beginComputer = (): Promise<Thread> =>
    pool.begin(() => computerPlan(options, queue, meter.connectThread()))
  const begin = (slot: number, isFree: boolean): Promise<Thread> =>
    pool.begin(() => {
      const link = { address: streamAddress(replica.link, slot), streams, isFree }
      return answererPlan({
        options,
        queue,
        meterPort: meter.connectThread(),
        link,
        applier: portTo(applier),
        copier: copier && portTo(copier),
      })
    })
  const answering = Array.from({ length: streams }, (_, slot) =>
    openThreadSlot(`rpc ${slot}`, () => begin(slot, true), deps, scope),
  )
  const computing = Array.from({ length: replica.computeThreads }, (_, i) =>
    openThreadSlot(`compute ${i}`, beginComputer, patiently, scope),
  )
  const [slots] = await Promise.all([Promise.all(answering), applier.started, ...computing])
  return {
    async drain(noticeMs) {
      for (const slot of slots) slot.leave()
      for (const slot of slots) slot.thread().order({ kind: 'drain', noticeMs })
      await Promise.all(slots.map((slot) => slot.thread().gone))
    },
    async renew() {
      if (!options.port.canShare)
        throw new Fault(
          'replica/port-not-shared',
          'cannot restart RPC threads: this platform cannot share a port between threads; restart the process instead',
        )
      for (const [index, slot] of slots.entries()) {
        await renewOne(slot, () => begin(index, false))
        log.info('restarted RPC thread', { slot: index })
      }
    },
  }
}

/** Creates a channel to `thread`, and returns the end for a new thread that will send it requests. */
function portTo(thread: Thread): MessagePort {
  const { port1, port2 } = new MessageChannel()
  thread.order({ kind: 'addRpcThread', port: port1 }, [port1])
  return port2
}

/** Replaces one RPC thread. The new thread starts serving before the old one drains. */
async function renewOne(slot: ThreadSlot, begin: () => Promise<Thread>): Promise<void> {
  const old = slot.thread()
  const young = await begin()
  slot.put(young)
  old.order({ kind: 'drain', noticeMs: 0 })
  await Promise.race([old.heard('linkReleased'), old.gone])
  young.order({ kind: 'openLink' })
  await old.gone
}

interface Planned extends ThreadPlan {
  /** Called when the thread has started. */
  readonly started?: (thread: Thread) => void
  /** Called when the thread has exited. */
  readonly gone: () => void
}

/** Tracks the running threads and stops them with the scope. */
function createPool(scope: Scope) {
  const alive = new Set<Thread>()
  scope.defer(async () => {
    for (const thread of alive) thread.stop()
    await Promise.all([...alive].map(({ gone }) => gone))
  })
  return {
    async begin(plan: () => Planned): Promise<Thread> {
      scope.signal.throwIfAborted() // a scope that is already closing would not stop a new thread
      const planned = plan()
      const thread = openThread(planned)
      alive.add(thread)
      void thread.gone.then(() => {
        alive.delete(thread)
        planned.gone()
      })
      await thread.started
      planned.started?.(thread)
      return thread
    },
  }
}

function answererPlan({
  options,
  queue,
  meterPort,
  link,
  applier,
  copier,
}: {
  readonly options: ReplicaThreadsOptions
  readonly queue: ComputeQueue
  readonly meterPort: MessagePort
  readonly link: AnswererThreadData['link']
  readonly applier: MessagePort
  readonly copier: MessagePort | undefined
}): Planned {
  const { replica, clientVersion, sharedStatus, memory, port } = options
  const heavy = replica.computeThreads > 0 ? new MessageChannel() : undefined
  const cold = options.cold?.connect()
  const remove = heavy && queue.addRpcThread(createMailbox<ComputeReply, ComputeRequest>(heavy.port1))
  const data = {
    options: { ...replica, port: port.port },
    clientVersion,
    sharedStatus,
    memory,
    meterPort,
    applier,
    link,
    compute: heavy?.port2,
    cold,
    copier,
    sharesPort: port.canShare,
  } satisfies AnswererThreadData
  return {
    name: `rpc at ${link.address}`,
    entry: threadFile('rpc'),
    data,
    transfer: [meterPort, applier, copier, heavy?.port2, cold].filter((one) => one !== undefined),
    gone() {
      remove?.()
      heavy?.port1.close()
    },
  }
}

function computerPlan(
  { replica, clientVersion, sharedStatus, cold: state }: ReplicaThreadsOptions,
  queue: ComputeQueue,
  meterPort: MessagePort,
): Planned {
  const { port1, port2 } = new MessageChannel()
  const cancelled = new SharedArrayBuffer(CANCELLED_BYTES)
  const cold = state?.connect()
  let remove: (() => void) | undefined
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
      cold,
    } satisfies ComputerThreadData,
    transfer: [meterPort, port2, ...(cold ? [cold] : [])],
    resourceLimits: { maxOldGenerationSizeMb: COMPUTER_HEAP_MB, maxYoungGenerationSizeMb: COMPUTER_YOUNG_MB },
    started(thread) {
      const box = createMailbox<ComputeJob, ComputeJobResult>(port1)
      remove = queue.addWorker({ box, cancelled: createCancelFlag(cancelled), kill: () => thread.kill() })
    },
    gone() {
      remove?.()
      port1.close()
    },
  }
}

type ThreadCounts = Pick<ReplicaThreadsOptions['replica'], 'rpcThreads' | 'computeThreads'>

function rpcThreads(replica: ThreadCounts): number {
  if (replica.rpcThreads > 0) return replica.rpcThreads
  return Math.max(1, Math.min(ANSWER_THREADS_MAX, Math.floor(availableParallelism() / 2)))
}

function threadFile(name: string): URL {
  return new URL(`./workers/${name}.ts`, import.meta.url)
}
