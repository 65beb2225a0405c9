/**
 * The compute queue: schedules heavy calls from the RPC threads onto the compute workers, one call per worker
 * at a time.
 *
 * Scheduling is round-robin over callers, then over each caller's methods, and FIFO within a method, so that
 * a flood of calls cannot starve others. Queue length and wait time are bounded. A call whose worker exits is
 * retried once. A cancelled call is dequeued or signalled to stop, and a worker that overruns its deadline is
 * killed. A trace that misses state keeps its queue slot while the state is fetched, then runs again.
 */
import { type CallerKey, FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { Meter } from '#io/meter.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import {
  type OffloadOutcome,
  buffersOf,
  type CancelFlag,
  type ComputeRequest,
  type ComputeJobResult,
  type ComputeJob,
  type ComputeReply,
  type HeavyCall,
} from './compute-messages.ts'
import type { StateNeed, SuppliedState, StateSupplier } from '#replica/rpc/state-fetch/state-need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

const WAITING_MAX = replicaRpcLimits.computeQueueMax.value
const WAIT_MS_MAX = replicaRpcLimits.computeQueueTimeoutMs.value
/** Attempts for a call whose compute thread dies; then it fails with -32603. */
const RUNS_MAX = 2
/** Grace period after the EVM timeout before the thread is replaced. Precompiles cannot be interrupted. */
export const OVERRUN_MAX_MS = 2_000
const JOBS = 2 ** 31

export interface ComputeQueue {
  /** Registers an RPC thread. Returns a function that removes it and cancels its pending calls. */
  addRpcThread(rpcThread: Mailbox<ComputeReply, ComputeRequest>): () => void
  /** Registers a compute worker. Returns a function to call after the worker has exited. */
  addWorker(worker: ComputeWorkerHandle): () => void
}

export interface ComputeWorkerHandle {
  readonly box: Mailbox<ComputeJob, ComputeJobResult>
  readonly cancelled: CancelFlag
  /** Terminates the worker thread. */
  kill(): void
}

interface Job {
  readonly number: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly client: CallerKey
  readonly settle: (outcome: OffloadOutcome) => void
  readonly isOf: (rpcThread: object, id?: number) => boolean
  runs: number
  supply?: StateSupplier | undefined
  supplied?: SuppliedState
  timer: Timer | undefined
}

export interface ComputeQueueDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  /** Creates the state supplier for one call. Undefined if this replica cannot fetch missing state. */
  readonly supply?: (() => StateSupplier) | undefined
}

/**
 * Creates an empty compute queue. A worker is killed if a call overruns `callTimeMaxMs` by more than a grace
 * period.
 */
export function createComputeQueue(
  options: { readonly callTimeMaxMs: number },
  { clock, log, meter, supply }: ComputeQueueDeps,
): ComputeQueue {
  const metrics = declareMetrics(meter)
  /** The caller of the first job has the next turn. */
  let waiting: Job[] = []
  const quota = new FairShareQuota(WAITING_MAX)
  const running = new Map<ComputeWorkerHandle, Job>()
  const fetching = new Map<Job, AbortController>()
  const idle = new Set<ComputeWorkerHandle>()
  /** When each method had its last turn. */
  const turns = new Map<string, number>()
  let lastTurn = 0
  let lastJob = 0

  const end = (job: Job, outcome: OffloadOutcome): void => {
    job.timer?.cancel()
    metrics.calls.add(1, OUTCOME_LABELS[outcome.kind])
    job.settle(outcome)
  }
  const dequeue = (job: Job): void => {
    waiting.splice(waiting.indexOf(job), 1)
    quota.release(job.client)
  }
  const enqueue = (job: Job): void => {
    quota.acquire(job.client)
    waiting.push(job)
    job.timer = clock.after(WAIT_MS_MAX, () => {
      dequeue(job)
      end(job, { kind: 'full' })
    })
    dispatch()
  }
  const takeNext = (): Job | undefined => {
    const turnOf = ({ call }: Job): number => turns.get(call.method) ?? 0
    const [first] = waiting
    if (first === undefined) return undefined
    const own = waiting.filter(({ client }) => client === first.client)
    const next = own.reduce((best, job) => (turnOf(job) < turnOf(best) ? job : best))
    waiting = [...waiting.filter(({ client }) => client !== first.client), ...own]
    dequeue(next)
    turns.set(next.call.method, ++lastTurn)
    return next
  }
  const dispatch = (): void => {
    for (const worker of idle) {
      const job = takeNext()
      if (job === undefined) break
      idle.delete(worker)
      running.set(worker, job)
      job.runs++
      job.timer?.cancel()
      job.timer = clock.after(options.callTimeMaxMs + OVERRUN_MAX_MS, () => {
        log.warn('heavy call overran its timeout, terminating compute worker', { method: job.call.method })
        worker.kill()
      })
      const supplied = supply && (job.supplied ?? ({ kind: 'nothing' } as const))
      worker.box.post({ job: job.number, call: job.call, head: job.head, client: job.client, supplied })
    }
    metrics.queued.set(waiting.length)
  }
  const fetchAndRequeue = async (job: Job, need: StateNeed, fallback: OffloadOutcome): Promise<void> => {
    const controller = new AbortController()
    job.timer?.cancel()
    job.supply ??= supply?.()
    fetching.set(job, controller)
    quota.acquire(job.client)
    const supplied = await job.supply?.(need, controller.signal)
    quota.release(job.client)
    fetching.delete(job)
    if (supplied === undefined || controller.signal.aborted) return end(job, fallback)
    job.supplied = supplied
    job.runs--
    enqueue(job)
  }
  const cancel = (which: (job: Job) => boolean): void => {
    for (const [job, controller] of fetching) if (which(job)) controller.abort()
    for (const job of waiting.filter(which)) {
      dequeue(job)
      job.timer?.cancel()
      metrics.calls.add(1, { outcome: 'cancelled' })
    }
    // A running job stops by itself once it sees its number in the flag.
    for (const [worker, job] of running) if (which(job)) worker.cancelled.set(job.number)
    metrics.queued.set(waiting.length)
  }

  return {
    addRpcThread(rpcThread) {
      rpcThread.onMessage((request) => {
        const { id } = request
        if (request.kind === 'cancel') return cancel((job) => job.isOf(rpcThread, id))
        const settle = (outcome: OffloadOutcome): void => rpcThread.post({ id, outcome }, buffersOf(outcome))
        // Rejecting a later page would truncate a response that has already started.
        if (request.call.paging?.from === undefined && !quota.admits(request.client)) {
          metrics.calls.add(1, OUTCOME_LABELS.full)
          return settle({ kind: 'full' })
        }
        lastJob = (lastJob + 1) % JOBS
        enqueue({
          ...{ number: lastJob, call: request.call, head: request.head, settle, runs: 0, timer: undefined },
          client: request.client,
          isOf: (thread, which = id) => thread === rpcThread && which === id,
        })
      })
      return () => cancel((job) => job.isOf(rpcThread))
    },
    addWorker(worker) {
      worker.box.onMessage(({ job: number, outcome, need }) => {
        const job = running.get(worker)
        if (job?.number !== number) return
        running.delete(worker)
        idle.add(worker)
        if (need === undefined || worker.cancelled.is(number)) end(job, outcome)
        else void fetchAndRequeue(job, need, outcome)
        dispatch()
      })
      idle.add(worker)
      dispatch()
      return () => {
        const job = running.get(worker)
        running.delete(worker)
        idle.delete(worker)
        if (job === undefined) return
        job.timer?.cancel()
        if (job.runs < RUNS_MAX && !worker.cancelled.is(job.number)) enqueue(job)
        else end(job, { kind: 'failed' })
      }
    },
  }
}

const OUTCOME_LABELS = {
  responded: { outcome: 'completed' },
  notHeld: { outcome: 'head_unavailable' },
  tooLow: { outcome: 'block_unavailable' },
  full: { outcome: 'queue_full' },
  failed: { outcome: 'failed' },
} as const

function declareMetrics(meter: Meter) {
  return {
    calls: meter.counter(
      'drover_replica_heavy_calls_total',
      'Heavy calls: those offloaded to compute threads, by outcome.',
      {
        outcome: ['completed', 'head_unavailable', 'block_unavailable', 'queue_full', 'failed', 'cancelled'],
      },
    ),
    queued: meter.gauge(
      'drover_replica_heavy_calls_queued',
      'Queued heavy calls: those waiting for a compute thread.',
    ),
  }
}
