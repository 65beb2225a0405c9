/**
 * The compute queue: schedules heavy calls from the RPC threads onto the compute workers, one call per worker
 * at a time.
 *
 * Scheduling is round-robin over callers, then over each caller's methods, and FIFO within a method, so that
 * a flood of calls cannot starve others. Queue length and wait time are bounded. A call whose worker exits is
 * retried once. A cancelled call is dequeued or signalled to stop, and a worker that overruns its deadline is
 * killed. A trace that misses state keeps its queue slot while the state is fetched, then runs again.
 */
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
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
  deps: ComputeQueueDeps,
): ComputeQueue {
  return new Scheduler(options, deps)
}

class Scheduler implements ComputeQueue {
  readonly #options: { readonly callTimeMaxMs: number }
  readonly #deps: ComputeQueueDeps
  readonly #metrics: ReturnType<typeof declareMetrics>
  readonly #waiting = new WaitingJobs()
  /** Counts each caller's jobs that are waiting or fetching state. */
  readonly #quota = new FairShareQuota(WAITING_MAX)
  readonly #running = new Map<ComputeWorkerHandle, Job>()
  readonly #fetching = new Map<Job, AbortController>()
  readonly #idle = new Set<ComputeWorkerHandle>()
  #lastJob = 0

  constructor(options: { readonly callTimeMaxMs: number }, deps: ComputeQueueDeps) {
    this.#options = options
    this.#deps = deps
    this.#metrics = declareMetrics(deps.meter)
  }

  addRpcThread(rpcThread: Mailbox<ComputeReply, ComputeRequest>): () => void {
    rpcThread.onMessage((request) => {
      const { id } = request
      if (request.kind === 'cancel') return this.#cancel((job) => job.isOf(rpcThread, id))
      const settle = (outcome: OffloadOutcome): void => rpcThread.post({ id, outcome }, buffersOf(outcome))
      // Rejecting a later page would truncate a response that has already started.
      if (request.call.paging?.from === undefined && !this.#quota.admits(request.client)) {
        this.#metrics.calls.add(1, OUTCOME_LABELS.full)
        return settle({ kind: 'full' })
      }
      this.#lastJob = (this.#lastJob + 1) % JOBS
      this.#enqueue({
        number: this.#lastJob,
        call: request.call,
        head: request.head,
        settle,
        runs: 0,
        timer: undefined,
        client: request.client,
        isOf: (thread, which = id) => thread === rpcThread && which === id,
      })
    })
    return () => this.#cancel((job) => job.isOf(rpcThread))
  }

  addWorker(worker: ComputeWorkerHandle): () => void {
    worker.box.onMessage(({ job: number, outcome, need }) => {
      const job = this.#running.get(worker)
      if (job?.number !== number) return
      this.#running.delete(worker)
      this.#idle.add(worker)
      if (need === undefined || worker.cancelled.is(number)) this.#end(job, outcome)
      else void this.#fetchAndRequeue(job, need, outcome)
      this.#dispatch()
    })
    this.#idle.add(worker)
    this.#dispatch()
    return () => {
      const job = this.#running.get(worker)
      this.#running.delete(worker)
      this.#idle.delete(worker)
      if (job === undefined) return
      job.timer?.cancel()
      if (job.runs < RUNS_MAX && !worker.cancelled.is(job.number)) this.#enqueue(job)
      else this.#end(job, { kind: 'failed' })
    }
  }

  #end(job: Job, outcome: OffloadOutcome): void {
    job.timer?.cancel()
    this.#metrics.calls.add(1, OUTCOME_LABELS[outcome.kind])
    const usedClient = job.supply !== undefined && outcome.kind === 'responded'
    job.settle(usedClient ? { ...outcome, item: { ...outcome.item, usedClient } } : outcome)
  }

  #dequeue(job: Job): void {
    this.#waiting.remove(job)
    this.#quota.release(job.client)
  }

  #enqueue(job: Job): void {
    this.#quota.acquire(job.client)
    this.#waiting.add(job)
    job.timer = this.#deps.clock.after(WAIT_MS_MAX, () => {
      this.#dequeue(job)
      this.#end(job, { kind: 'full' })
    })
    this.#dispatch()
  }

  #dispatch(): void {
    const { clock, log, supply } = this.#deps
    for (const worker of this.#idle) {
      const job = this.#waiting.nextTurn()
      if (job === undefined) break
      this.#dequeue(job)
      this.#idle.delete(worker)
      this.#running.set(worker, job)
      job.runs++
      job.timer?.cancel()
      job.timer = clock.after(this.#options.callTimeMaxMs + OVERRUN_MAX_MS, () => {
        log.warn('heavy call overran its timeout, terminating compute worker', { method: job.call.method })
        worker.kill()
      })
      const supplied = supply && (job.supplied ?? ({ kind: 'nothing' } as const))
      worker.box.post({ job: job.number, call: job.call, head: job.head, client: job.client, supplied })
    }
    this.#metrics.queued.set(this.#waiting.size)
  }

  async #fetchAndRequeue(job: Job, need: StateNeed, fallback: OffloadOutcome): Promise<void> {
    const controller = new AbortController()
    job.timer?.cancel()
    job.supply ??= this.#deps.supply?.()
    this.#fetching.set(job, controller)
    this.#quota.acquire(job.client)
    const supplied = await job.supply?.(need, controller.signal)
    this.#quota.release(job.client)
    this.#fetching.delete(job)
    if (supplied === undefined || controller.signal.aborted) return this.#end(job, fallback)
    job.supplied = supplied
    job.runs--
    this.#enqueue(job)
  }

  #cancel(which: (job: Job) => boolean): void {
    for (const [job, controller] of this.#fetching) if (which(job)) controller.abort()
    for (const job of this.#waiting.filter(which)) {
      this.#dequeue(job)
      job.timer?.cancel()
      this.#metrics.calls.add(1, { outcome: 'cancelled' })
    }
    // A running job stops by itself once it sees its number in the flag.
    for (const [worker, job] of this.#running) if (which(job)) worker.cancelled.set(job.number)
    this.#metrics.queued.set(this.#waiting.size)
  }
}

/** The jobs that wait for a worker: round-robin over callers, then over a caller's methods, then FIFO. */
class WaitingJobs {
  /** The caller of the first job has the next turn. */
  #jobs: Job[] = []
  /** When each method had its last turn. */
  readonly #turns = new Map<string, number>()
  #lastTurn = 0

  get size(): number {
    return this.#jobs.length
  }

  add(job: Job): void {
    this.#jobs.push(job)
  }

  remove(job: Job): void {
    this.#jobs.splice(this.#jobs.indexOf(job), 1)
  }

  filter(which: (job: Job) => boolean): Job[] {
    return this.#jobs.filter(which)
  }

  /** Returns the job whose turn it is, without removing it, and moves its caller and method to the back. */
  nextTurn(): Job | undefined {
    const turnOf = ({ call }: Job): number => this.#turns.get(call.method) ?? 0
    const [first] = this.#jobs
    if (first === undefined) return undefined
    const own = this.#jobs.filter(({ client }) => client === first.client)
    const next = own.reduce((best, job) => (turnOf(job) < turnOf(best) ? job : best))
    this.#jobs = [...this.#jobs.filter(({ client }) => client !== first.client), ...own]
    this.#turns.set(next.call.method, ++this.#lastTurn)
    return next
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
