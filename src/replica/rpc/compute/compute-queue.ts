/**
 * The compute queue: schedules heavy calls from the RPC threads onto the compute workers, one call per worker
 * at a time.
 *
 * Scheduling is round-robin over callers, then over each caller's methods, and FIFO within a method, so that
 * a flood of calls cannot starve others. A call waits until its deadline. A call whose worker exits is
 * retried once. A cancelled call is dequeued or signalled to stop, and a worker that overruns its deadline is
 * killed. A call that misses state keeps its queue slot while the state is fetched, then runs again.
 *
 * geth does not apply its EVM timeout to a whole trace or gas estimate. Such a call may run past it here too, until
 * the request's deadline, but is stopped as soon as another caller or method needs its worker.
 *
 * A trace that the trace cache has needs no worker, and one whose block is being traced waits for that run. It does
 * not wait for a call that is only queued, because that may be behind another caller's backlog.
 *
 * The pool has one permanent worker. Extra ones are started while all are busy, and stop when they are not needed.
 */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { messageOf } from '#base/lib/fault.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Mailbox } from '#base/io/mailbox.ts'
import type { Meter } from '#base/io/meter.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import {
  type OffloadOutcome,
  buffersOf,
  type CancelFlag,
  type ComputeRequest,
  type ComputeJobResult,
  type ComputeJob,
  type HeavyCall,
  type QueueMethods,
  type OffloaderMethods,
} from './compute-messages.ts'
import type {
  FetchAccount,
  StateNeed,
  SuppliedState,
  StateSupplier,
} from '#replica/rpc/state-fetch/state-need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import {
  type Fill,
  TraceCache,
  type TraceCacheOptions,
  type TraceStep,
} from '#replica/rpc/view/trace-cache.ts'
import { WaitingJobs } from './waiting-jobs.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'
import { NODE_LOST } from '#ethereum/rpc/node-load/workload.ts'

const QUEUE_BYTES_MAX = replicaRpcLimits.computeQueueBytesMax.value
/** The least that a queued call counts for, since its request waits in memory too. */
export const JOB_BYTES_MIN = 16 * 1024
/** Calls that have started to fetch state. Each may hold a block's witness until it ends. */
const SUPPLIED_JOBS_MAX = 64
/** Attempts for a call whose compute thread dies; then it fails with -32603. */
const RUNS_MAX = 2
/** Grace period after the EVM timeout before the thread is replaced. Precompiles cannot be interrupted. */
export const OVERRUN_MAX_MS = 2_000
const JOBS = 2 ** 31
export const MAY_OUTLAST_EVM_TIMEOUT = /^(debug_trace|trace_|eth_estimateGas$)/
/** The pool grows once no worker has been idle for this long. A thread costs about half a second to start. */
export const GROW_AFTER_MS = 100
/** The pool grows by this many workers at a time, or doubles. A short burst is then over before it has started dozens. */
const GROWTH_MIN = 2
/** An extra worker stops after it has been idle for this long. A new one needs thousands of calls to compile its code. */
export const IDLE_MS_MAX = 30 * 60_000
const PAUSE_AFTER_FAILED_START_MS = 60_000

export interface ComputeQueue {
  /** Registers an RPC thread. Returns a function that removes it and cancels its pending calls. */
  addRpcThread(rpcThread: ChannelMailbox): () => void
  /** Registers a compute worker. Returns a function to call after the worker has exited. */
  addWorker(worker: ComputeWorkerHandle): () => void
}

export interface ComputeWorkerHandle {
  readonly box: Mailbox<ComputeJob, ComputeJobResult>
  readonly cancelled: CancelFlag
  /** Terminates the worker thread. */
  kill(): void
  /** Stops the idle worker. Present if it is an extra one. */
  readonly stop?: (() => void) | undefined
}

/** The deadlines of one request's jobs differ by the time that their messages take between threads. */
const SAME_REQUEST_MS = 1_000

interface Job {
  readonly number: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly callerKey: CallerKey
  readonly settle: (outcome: OffloadOutcome) => void
  readonly onFetch: (units: number) => void
  readonly bytes: number
  readonly untilMs: number
  runs: number
  startedMs: number
  /** True while the job runs past the EVM timeout. */
  isPreemptible?: boolean
  /** Set while the job holds a permit to fetch state. */
  supply?: StateSupplier | undefined
  supplied?: SuppliedState
  account?: FetchAccount
  /** Until then the job may fill the trace cache, or wait for that. The other half of its time is for its own run. */
  readonly fillsUntilMs: number
  /** What the job does, or waits to do, with the trace cache. */
  step?: TraceStep | undefined
  /** See `TraceCache.plan`. */
  filledTo?: number
  timer: Timer | undefined
}

type ComputeQueueOptions = TraceCacheOptions & { readonly callTimeMaxMs: number }

export interface ComputeQueueDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  /** Creates the state supplier for one call. Undefined if this replica cannot fetch missing state. */
  readonly supply?: ((account: FetchAccount) => StateSupplier) | undefined
  /** Reports the numbers of idle workers and of all workers whenever they may have changed. */
  readonly onWorkers?: (idle: number, all: number) => void
  /** Absent if the pool has a fixed size. */
  readonly extraWorkers?: {
    readonly max: number
    /** Starts a worker and adds it. Resolves when it has exited, and rejects if it cannot start. */
    run(): Promise<void>
  }
}

/**
 * Creates an empty compute queue. A worker is killed if a call overruns `callTimeMaxMs` by more than a grace
 * period.
 */
export function createComputeQueue(options: ComputeQueueOptions, deps: ComputeQueueDeps): ComputeQueue {
  return new Scheduler(options, deps)
}

class Scheduler implements ComputeQueue {
  /** For each caller during whose fetch a node has gone away, the deadline of that request. */
  readonly #lostUntilMs = new Map<CallerKey, number>()
  readonly #options: ComputeQueueOptions
  readonly #deps: ComputeQueueDeps
  readonly #metrics: ReturnType<typeof declareMetrics>
  readonly #waiting = new WaitingJobs<Job>()
  readonly #traces: TraceCache
  /** The jobs that wait for another one to trace their block. */
  readonly #followers = new Set<Job>()
  /** Counts each caller's jobs that are waiting or fetching state. */
  readonly #quota = new Semaphore(QUEUE_BYTES_MAX, { fairShare: true })
  readonly #supplyPermits = new Semaphore(SUPPLIED_JOBS_MAX, { fairShare: true })
  /** How long the last two calls of each method ran. A single long one says nothing about the next. */
  readonly #lastRunsMs = new Map<string, readonly [number, number]>()
  readonly #running = new Map<ComputeWorkerHandle, Job>()
  readonly #fetching = new Map<Job, AbortController>()
  /** In the order in which they started. */
  readonly #workers = new Set<ComputeWorkerHandle>()
  /** An extra worker has the timer that stops it. */
  readonly #idle = new Map<ComputeWorkerHandle, Timer | undefined>()
  /** The extra workers that have not exited, and those of them that are still starting. */
  readonly #extra = { count: 0, starting: 0, pausedUntilMs: 0 }
  #growTimer: Timer | undefined
  #lastJob = 0

  constructor(options: ComputeQueueOptions, deps: ComputeQueueDeps) {
    this.#options = options
    this.#deps = deps
    this.#metrics = declareMetrics(deps.meter)
    this.#traces = new TraceCache(options, deps)
  }

  addRpcThread(rpcThread: ChannelMailbox): () => void {
    const jobs = new Map<number, Job>()
    const channel = new Channel<QueueMethods, OffloaderMethods>(rpcThread, { run: buffersOf })
    const submit = (request: ComputeRequest, settle: Job['settle']): void => {
      const { id, call, head, callerKey } = request
      const bytes = Math.max(JOB_BYTES_MIN, call.requestText.length)
      if (!request.isAdmitted && !this.#quota.isAvailable(callerKey, bytes)) {
        this.#metrics.calls.add(1, OUTCOME_LABELS.full)
        return settle({ kind: 'full' })
      }
      const number = (this.#lastJob = (this.#lastJob + 1) % JOBS)
      const nowMs = this.#deps.clock.nowMs()
      const untilMs = nowMs + request.timeoutMs
      const job = {
        number,
        call,
        head,
        callerKey,
        settle,
        onFetch: (units: number) => channel.notify('fetching', { id, units }),
        bytes,
        untilMs,
        runs: 0,
        startedMs: 0,
        fillsUntilMs: call.resumed === undefined ? nowMs + request.timeoutMs / 2 : 0,
        timer: undefined,
      }
      jobs.set(id, job)
      this.#enqueue(job)
    }
    channel.serve({
      run: (request) =>
        new Promise<OffloadOutcome>((settle) => submit(request, settle)).finally(() =>
          jobs.delete(request.id),
        ),
      cancel: (id) => {
        const job = jobs.get(id)
        if (job !== undefined) this.#cancel(job)
      },
    })
    return () => {
      for (const job of jobs.values()) this.#cancel(job)
      jobs.clear()
    }
  }

  addWorker(worker: ComputeWorkerHandle): () => void {
    worker.box.onMessage(({ job: number, outcome, need, spans }) => {
      const job = this.#running.get(worker)
      if (job?.number !== number) return
      this.#running.delete(worker)
      this.#setIdle(worker)
      const runMs = this.#deps.clock.nowMs() - job.startedMs
      const fill = fillOf(job)
      const isCancelled = worker.cancelled.is(number)
      const { method } = fill?.call ?? job.call
      this.#lastRunsMs.set(method, [runMs, this.#lastRunsMs.get(method)?.[0] ?? runMs])
      if (fill && !isCancelled && outcome.kind === 'responded') this.#traces.finish(fill, outcome.item, spans)
      if (fill?.call && !isCancelled) this.#requeue(job)
      else if (fill?.call) this.#end(job, { kind: 'failed' })
      else if (need === undefined || isCancelled) this.#end(job, outcome)
      else void this.#fetchAndRequeue(job, need, outcome)
      this.#wakeFollowers(fill)
      this.#dispatch()
    })
    if (worker.stop !== undefined) this.#extra.starting--
    this.#workers.add(worker)
    this.#setIdle(worker)
    this.#dispatch()
    return () => {
      this.#workers.delete(worker)
      const job = this.#running.get(worker)
      this.#running.delete(worker)
      this.#clearIdle(worker)
      if (job === undefined) return this.#dispatch()
      job.timer?.cancel()
      const fill = fillOf(job)
      if (fill) this.#traces.finish(fill)
      if (job.runs < RUNS_MAX && !worker.cancelled.is(job.number)) this.#enqueue(job)
      else this.#end(job, { kind: 'failed' })
      this.#wakeFollowers(fill)
      this.#dispatch()
    }
  }

  #setIdle(worker: ComputeWorkerHandle): void {
    const retire = (): void => {
      this.#idle.delete(worker)
      worker.stop?.()
      this.#dispatch()
    }
    this.#idle.set(worker, worker.stop && this.#deps.clock.after(IDLE_MS_MAX, retire))
  }

  #clearIdle(worker: ComputeWorkerHandle): void {
    this.#idle.get(worker)?.cancel()
    this.#idle.delete(worker)
  }

  #canGrow(): boolean {
    const { extraWorkers, clock } = this.#deps
    return this.#extra.count < (extraWorkers?.max ?? 0) && clock.nowMs() >= this.#extra.pausedUntilMs
  }

  /** Starts workers for the waiting jobs, or one for the next job, if all workers stay busy. */
  #growIfBusy(): void {
    if (this.#idle.size > 0 || this.#running.size === 0 || !this.#canGrow()) {
      this.#growTimer?.cancel()
      this.#growTimer = undefined
      return
    }
    this.#growTimer ??= this.#deps.clock.after(GROW_AFTER_MS, () => {
      this.#growTimer = undefined
      const wanted = Math.min(Math.max(1, this.#waiting.size), Math.max(GROWTH_MIN, this.#running.size))
      while (this.#canGrow() && this.#extra.starting < wanted) void this.#runExtraWorker()
    })
  }

  async #runExtraWorker(): Promise<void> {
    const { extraWorkers, clock, log } = this.#deps
    this.#extra.count++
    this.#extra.starting++
    try {
      await extraWorkers?.run()
    } catch (error) {
      log.warn('cannot start another compute thread', { error: messageOf(error) })
      this.#extra.starting--
      this.#extra.pausedUntilMs = clock.nowMs() + PAUSE_AFTER_FAILED_START_MS
    }
    this.#extra.count--
    this.#dispatch()
  }

  #end(job: Job, outcome: OffloadOutcome): void {
    job.timer?.cancel()
    this.#closeSupply(job)
    this.#metrics.calls.add(1, OUTCOME_LABELS[outcome.kind])
    const { fetches = job.call.fetches, hasLostNode } = job.account ?? {}
    if (fetches === undefined || outcome.kind !== 'responded') return job.settle(outcome)
    let { item } = outcome
    if (item.kind === 'forward' && hasLostNode?.())
      item = { ...item, reason: 'node_lost', otherwise: errorText(job.call.idText, NODE_LOST) }
    job.settle({ ...outcome, fetches, item: fetches > 0 ? { ...item, usedClient: true } : item })
  }

  /** Returns false if the job was not waiting. */
  #dequeue(job: Job): boolean {
    if (!this.#waiting.remove(job) && !this.#followers.delete(job)) return false
    job.timer?.cancel()
    this.#quota.release(job.callerKey, job.bytes)
    this.#metrics.queued.set(this.#waiting.size)
    return true
  }

  #enqueue(job: Job): void {
    const { clock } = this.#deps
    if (this.#shareTrace(job)) return this.#dispatch()
    this.#quota.forceAcquire(job.callerKey, job.bytes)
    this.#waiting.add(job)
    if (Number.isFinite(job.untilMs))
      job.timer = clock.after(Math.max(0, job.untilMs - clock.nowMs()), () => {
        this.#dequeue(job)
        this.#end(job, { kind: 'late' })
      })
    this.#dispatch()
  }

  /** Queues a job again after a run that does not count as an attempt. */
  #requeue(job: Job): void {
    job.timer?.cancel()
    job.runs--
    this.#enqueue(job)
  }

  /** Returns true if the job needs no worker, because the trace cache has served it or is being filled for it. */
  #shareTrace(job: Job): boolean {
    const { clock } = this.#deps
    const { call, fillsUntilMs } = job
    if (clock.nowMs() >= fillsUntilMs) job.filledTo = Infinity
    const step = (job.step = call.traces && this.#traces.plan(call, call.traces, job.filledTo))
    if (step?.kind === 'respond') this.#end(job, { kind: 'responded', item: step.item, isCached: true })
    if (step?.kind !== 'fill') return step?.kind === 'respond'
    if (![...this.#running.values()].some((other) => fillOf(other)?.key === step.key)) return false
    this.#quota.forceAcquire(job.callerKey, job.bytes)
    this.#followers.add(job)
    // The output may turn out too large to share, and the job then needs time for a run of its own.
    job.timer = clock.after(this.#fillTimeMs(job), () => {
      this.#dequeue(job)
      job.filledTo = Infinity
      this.#enqueue(job)
    })
    return true
  }

  #fillTimeMs({ fillsUntilMs }: Job): number {
    return Math.min(this.#options.callTimeMaxMs, fillsUntilMs - this.#deps.clock.nowMs())
  }

  #wakeFollowers(fill: Fill | undefined): void {
    for (const job of fill ? [...this.#followers] : [])
      if (fillOf(job)?.key === fill?.key && this.#dequeue(job)) this.#enqueue(job)
  }

  /**
   * Dequeues the job whose turn it is. Under sustained overload a caller's oldest call is always about to time
   * out, and running such calls would complete none. So one that is unlikely to finish yields to a later one.
   */
  #takeNext(): Job | undefined {
    const nowMs = this.#deps.clock.nowMs()
    for (let line = this.#waiting.nextTurn(); line !== undefined; line = this.#waiting.nextTurn())
      for (const job of line) {
        const isDoomed = job.untilMs - nowMs < 2 * Math.min(...(this.#lastRunsMs.get(job.call.method) ?? [0]))
        const yields = isDoomed && line.size !== 1
        this.#dequeue(job)
        if (this.#shareTrace(job)) continue
        if (!yields) return job
        this.#end(job, { kind: 'late' })
      }
    return undefined
  }

  #dispatch(): void {
    const { clock, supply } = this.#deps
    // The oldest worker has compiled the most code and has the warmest caches, and the others can then stop.
    for (const worker of this.#workers) {
      if (!this.#idle.has(worker)) continue
      const job = this.#takeNext()
      if (job === undefined) break
      this.#clearIdle(worker)
      this.#running.set(worker, job)
      job.runs++
      job.startedMs = clock.nowMs()
      const timeoutMs = this.#startTimer(worker, job)
      const supplied = supply && (job.supplied ?? ({ kind: 'nothing' } as const))
      worker.box.post({
        job: job.number,
        call: job.call,
        head: job.head,
        callerKey: job.callerKey,
        timeoutMs,
        supplied,
        ...this.#startTrace(job),
      })
    }
    this.#growIfBusy()
    this.#preempt()
    this.#deps.onWorkers?.(this.#idle.size, this.#idle.size + this.#running.size)
    this.#metrics.queued.set(this.#waiting.size)
    this.#metrics.threads.set(this.#running.size, BUSY)
    this.#metrics.threads.set(this.#idle.size, IDLE)
  }

  /** Returns the fields in which a job for the trace cache differs from others. */
  #startTrace(job: Job): Partial<ComputeJob> | undefined {
    const { traces } = job.call
    const { step } = job
    if (traces === undefined || step === undefined) return undefined
    const cachedTraces = this.#traces.start(traces, step)
    if (step.kind !== 'fill') return { cachedTraces }
    job.filledTo = step.number
    const fill = { of: traces.tracing.of, isInternal: step.call !== undefined }
    if (step.call === undefined) return { fill }
    // Nothing is spooled or fetched for a call that the caller has not sent.
    const timeoutMs = this.#fillTimeMs(job)
    return { fill, call: { ...step.call, paging: undefined }, timeoutMs, supplied: undefined }
  }

  /** Returns the time that the job may run, if that is longer than the EVM timeout. */
  #startTimer(worker: ComputeWorkerHandle, job: Job): number | undefined {
    const { callTimeMaxMs } = this.#options
    const leftMs = job.untilMs - job.startedMs
    job.isPreemptible = false
    if (
      !MAY_OUTLAST_EVM_TIMEOUT.test(job.call.method) ||
      fillOf(job)?.call !== undefined ||
      !Number.isFinite(leftMs) ||
      leftMs <= callTimeMaxMs
    ) {
      this.#killAfter(callTimeMaxMs, worker, job)
      return undefined
    }
    job.timer = this.#deps.clock.after(callTimeMaxMs, () => {
      job.isPreemptible = true
      this.#killAfter(leftMs - callTimeMaxMs, worker, job)
      this.#preempt()
    })
    return leftMs
  }

  #killAfter(delayMs: number, worker: ComputeWorkerHandle, job: Job): void {
    const { clock, log } = this.#deps
    job.timer?.cancel()
    job.timer = clock.after(delayMs + OVERRUN_MAX_MS, () => {
      log.warn('heavy call overran its timeout, terminating compute worker', { method: job.call.method })
      worker.kill()
    })
  }

  /** Stops a job that is past the EVM timeout and keeps another caller or method waiting, unless a worker is coming. */
  #preempt(): void {
    if (this.#waiting.size === 0 || this.#extra.starting > 0 || this.#canGrow()) return
    for (const [worker, job] of this.#running) if (worker.cancelled.is(job.number)) return
    for (const [worker, job] of this.#running) {
      if (job.isPreemptible !== true || !this.#waiting.hasOtherThan(job)) continue
      job.isPreemptible = false
      worker.cancelled.set(job.number)
      return this.#killAfter(0, worker, job)
    }
  }

  async #fetchAndRequeue(job: Job, need: StateNeed, fallback: OffloadOutcome): Promise<void> {
    const controller = new AbortController()
    job.timer?.cancel()
    this.#fetching.set(job, controller)
    this.#quota.forceAcquire(job.callerKey, job.bytes)
    job.supply ??= await this.#openSupply(job, controller.signal)
    const supplied = await job.supply?.(need, controller.signal)
    this.#quota.release(job.callerKey, job.bytes)
    this.#fetching.delete(job)
    if (supplied === undefined || controller.signal.aborted) return this.#end(job, fallback)
    job.supplied = supplied
    job.filledTo = Infinity
    this.#requeue(job)
  }

  /** A supplier's timeout starts when it is created, so the wait for the permit does not use it up. */
  async #openSupply(job: Job, signal: AbortSignal): Promise<StateSupplier | undefined> {
    const { callerKey, untilMs } = job
    const { supply, clock } = this.#deps
    if (supply === undefined) return undefined
    const deadline = Number.isFinite(untilMs) ? { clock, untilMs } : undefined
    const outcome = await this.#supplyPermits.acquire({ caller: callerKey, signal, deadline })
    return outcome === 'acquired' ? supply((job.account ??= this.#accountOf(job))) : undefined
  }

  /** The loss of a node ends the fetches of all requests that its caller had sent by then, and so of a whole batch. */
  #accountOf({ callerKey, untilMs, call, onFetch }: Job): FetchAccount {
    const lost = this.#lostUntilMs
    let isLost = false
    const onLost = (): void => {
      isLost = true
      for (const [other, endMs] of lost) if (endMs < this.#deps.clock.nowMs()) lost.delete(other)
      if (Number.isFinite(untilMs))
        lost.set(callerKey, Math.max(untilMs + SAME_REQUEST_MS, lost.get(callerKey) ?? 0))
    }
    const hasLostNode = (): boolean => isLost || untilMs <= (lost.get(callerKey) ?? -Infinity)
    const { fetches = 0, handOverAfterMs } = call
    return { callerKey, untilMs, fetches, handOverAfterMs, onFetch, onLost, hasLostNode }
  }

  #closeSupply(job: Job): void {
    if (job.supply !== undefined) this.#supplyPermits.release(job.callerKey)
    job.supply = undefined
  }

  #cancel(job: Job): void {
    this.#fetching.get(job)?.abort()
    if (this.#dequeue(job)) {
      this.#closeSupply(job)
      this.#metrics.calls.add(1, { outcome: 'cancelled' })
      job.settle({ kind: 'failed' })
    }
    // A running job stops by itself once it sees its number in the flag.
    for (const [worker, running] of this.#running) if (running === job) worker.cancelled.set(job.number)
  }
}

function fillOf({ step }: Job): Fill | undefined {
  return step?.kind === 'fill' ? step : undefined
}

const BUSY = { state: 'busy' } as const
const IDLE = { state: 'idle' } as const
const OUTCOME_LABELS = {
  responded: { outcome: 'completed' },
  notHeld: { outcome: 'head_unavailable' },
  tooLow: { outcome: 'block_unavailable' },
  full: { outcome: 'queue_full' },
  late: { outcome: 'timeout' },
  failed: { outcome: 'failed' },
} as const

function declareMetrics(meter: Meter) {
  return {
    calls: meter.counter(
      'drover_replica_heavy_calls_total',
      'Heavy calls: those offloaded to compute threads, by outcome.',
      {
        outcome: [
          'completed',
          'head_unavailable',
          'block_unavailable',
          'queue_full',
          'timeout',
          'failed',
          'cancelled',
        ],
      },
    ),
    threads: meter.gauge('drover_replica_compute_threads', 'Compute threads, by state.', {
      state: ['busy', 'idle'],
    }),
    queued: meter.gauge(
      'drover_replica_heavy_calls_queued',
      'Queued heavy calls: those waiting for a compute thread.',
    ),
  }
}
