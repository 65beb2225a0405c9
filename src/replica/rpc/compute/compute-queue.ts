/**
 * The compute queue: schedules heavy calls from the RPC threads onto the compute workers, one call per worker
 * at a time.
 *
 * Scheduling is round-robin over callers, then over each caller's methods, and FIFO within a method, so that
 * a flood of calls cannot starve others. A call waits until its deadline. A call whose worker exits is
 * retried once. A cancelled call is dequeued or signalled to stop, and a worker that overruns its deadline is
 * killed. A call that misses state leaves its worker while the state is fetched, and is then queued again.
 *
 * geth does not apply its EVM timeout to a whole trace or gas estimate. Such a call may run past it here too, until
 * the request's deadline, but is stopped as soon as another caller or method needs its worker.
 *
 * The *trace cache* keeps the traces of whole blocks, and a trace that is in it needs no worker. A *fill* is
 * a run that traces a whole block for the cache. A call whose block is being filled waits for that run, as
 * its *follower*. It does not follow a call that is only queued, because that call may be behind another
 * caller's backlog.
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
/** The minimum size that a queued call is charged, because its request waits in memory too. */
export const JOB_BYTES_MIN = 16 * 1024
/**
 * The limit on calls that have started to fetch state. Each may hold a block's witness in memory until it
 * ends.
 */
const FETCHING_JOBS_MAX = 64
/** Attempts for a call whose compute thread dies; then it fails with -32603. */
const RUNS_MAX = 2
/** Grace period after the EVM timeout before the thread is replaced. Precompiles cannot be interrupted. */
export const OVERRUN_MAX_MS = 2_000
/** Job numbers wrap around at this value, so that they fit in the 32-bit cancel flag. */
const JOB_NUMBER_LIMIT = 2 ** 31
/** The methods that may run past the EVM timeout, until the request's deadline. */
export const MAY_OUTLAST_EVM_TIMEOUT = /^(debug_trace|trace_|eth_estimateGas$)/
/** The pool grows once no worker has been idle for this long. A thread costs about half a second to start. */
export const GROW_AFTER_MS = 100
/**
 * In one step, the pool at most doubles, or grows by this many workers if that is more. A short burst of
 * calls therefore ends before it has started dozens of workers.
 */
const GROWTH_MIN = 2
/**
 * An extra worker stops after it has been idle for this long. The time is long because a new worker needs
 * thousands of calls until the JIT has compiled its code.
 */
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
  /** Stops the worker while it is idle. Only extra workers have this function. */
  readonly stop?: (() => void) | undefined
}

/**
 * Jobs whose deadlines differ by at most this much count as parts of one request. Their deadlines are not
 * equal, because their messages take different times to reach the queue.
 */
const SAME_REQUEST_MS = 1_000

/** One call, from its submission until its outcome is sent to the RPC thread. */
interface Job {
  readonly number: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly callerKey: CallerKey
  readonly settle: (outcome: OffloadOutcome) => void
  readonly onFetch: (units: number) => void
  /** The size that the job is charged while it waits. */
  readonly bytes: number
  readonly untilMs: number
  /** The attempts so far, up to `RUNS_MAX`, and the time at which the last one started. */
  runs: number
  startedMs: number
  /** True while the job runs past the EVM timeout. */
  isPreemptible?: boolean
  /** The timeout of the job's current phase: waiting, following another job or running. */
  timer: Timer | undefined

  /** The function that fetches the job's missing state. Set while the job holds a permit to fetch state. */
  fetchState?: StateSupplier | undefined
  /** The result of the last fetch, for the next run. */
  fetchedState?: SuppliedState
  /** The number of the job's fetches so far, and whether a node has failed to respond to one. */
  account?: FetchAccount

  /**
   * Until this time, the job may fill the trace cache or wait for another job to do so. It is halfway to the deadline, so
   * that the job has time left to run by itself.
   */
  readonly fillsUntilMs: number
  /** What the job does, or waits to do, with the trace cache. */
  traceStep?: TraceStep | undefined
  /**
   * The job fills the trace cache only for blocks above this one. Infinity means that it starts no further
   * fill.
   */
  filledTo?: number
}

type ComputeQueueOptions = TraceCacheOptions & { readonly callTimeMaxMs: number }

export interface ComputeQueueDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  /**
   * Creates the *supplier* of one call, which fetches its missing state. Undefined if this replica cannot
   * fetch state.
   */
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
  readonly #options: ComputeQueueOptions
  readonly #deps: ComputeQueueDeps
  readonly #metrics: ReturnType<typeof declareMetrics>
  readonly #traces: TraceCache

  readonly #waiting = new WaitingJobs<Job>()
  /** The jobs that wait for another one to trace their block. */
  readonly #followers = new Set<Job>()
  readonly #running = new Map<ComputeWorkerHandle, Job>()
  readonly #fetching = new Map<Job, AbortController>()
  #lastJob = 0

  /** Limits the bytes of each caller's jobs that are waiting or fetching state. */
  readonly #quota = new Semaphore(QUEUE_BYTES_MAX, { fairShare: true })
  readonly #fetchPermits = new Semaphore(FETCHING_JOBS_MAX, { fairShare: true })
  /** How long the last two calls of each method ran. Two are kept, because a single long call predicts little. */
  readonly #lastRunsMs = new Map<string, readonly [number, number]>()
  /**
   * For each caller whose expensive fetch a node has failed to respond to, the deadline of the affected
   * request. See `#accountOf`.
   */
  readonly #lostUntilMs = new Map<CallerKey, number>()

  /** All workers, in the order in which they started. */
  readonly #workers = new Set<ComputeWorkerHandle>()
  /** The idle workers. For an extra worker, the value is the timer that will stop it. */
  readonly #idle = new Map<ComputeWorkerHandle, Timer | undefined>()
  /** How many extra workers have not exited, how many of them are still starting, and when the next one may start. */
  readonly #extra = { count: 0, starting: 0, pausedUntilMs: 0 }
  #growTimer: Timer | undefined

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

      this.#lastJob = (this.#lastJob + 1) % JOB_NUMBER_LIMIT
      const number = this.#lastJob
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
    worker.box.onMessage((result) => this.#onResult(worker, result))

    if (worker.stop !== undefined) this.#extra.starting--
    this.#workers.add(worker)
    this.#setIdle(worker)
    this.#dispatch()

    return () => this.#onExit(worker)
  }

  /** Handles the result of a worker's job, and gives the worker its next one. */
  #onResult(worker: ComputeWorkerHandle, { job: number, outcome, need, spans }: ComputeJobResult): void {
    const job = this.#running.get(worker)
    if (job?.number !== number) return

    this.#running.delete(worker)
    this.#setIdle(worker)

    const runMs = this.#deps.clock.nowMs() - job.startedMs
    const fill = cacheFillOf(job)
    const isCancelled = worker.cancelled.is(number)
    const { method } = fill?.call ?? job.call
    const previousRunMs = this.#lastRunsMs.get(method)?.[0] ?? runMs
    this.#lastRunsMs.set(method, [runMs, previousRunMs])

    // If the run has traced a whole block, store its output in the trace cache.
    if (fill && !isCancelled && outcome.kind === 'responded') this.#traces.finish(fill, outcome.item, spans)

    // A fill has a `call` of its own if it ran in place of the caller's call, which wants only a part of the
    // block.
    const hasOnlyFilledCache = fill?.call !== undefined
    if (isCancelled) {
      this.#end(job, hasOnlyFilledCache ? { kind: 'failed' } : outcome)
    } else if (hasOnlyFilledCache) {
      // The worker has only traced the block for the cache, so the caller's own call is still to be served.
      this.#requeue(job)
    } else if (need !== undefined) {
      // The call has missed state, so `outcome` is only its fallback in case the fetch fails.
      void this.#fetchAndRequeue(job, need, outcome)
    } else {
      this.#end(job, outcome)
    }

    this.#wakeFollowers(fill)
    this.#dispatch()
  }

  /** Removes a worker that has exited, and retries or fails the job that it was running. */
  #onExit(worker: ComputeWorkerHandle): void {
    this.#workers.delete(worker)
    const job = this.#running.get(worker)
    this.#running.delete(worker)
    this.#clearIdle(worker)
    if (job === undefined) return this.#dispatch()

    job.timer?.cancel()
    const fill = cacheFillOf(job)
    if (fill) this.#traces.finish(fill)

    const mayRetry = job.runs < RUNS_MAX && !worker.cancelled.is(job.number)
    if (mayRetry) this.#enqueue(job)
    else this.#end(job, { kind: 'failed' })

    this.#wakeFollowers(fill)
    this.#dispatch()
  }

  /** Marks a worker as idle. An extra worker is stopped if it stays idle for `IDLE_MS_MAX`. */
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

  /**
   * Starts more workers if all of them stay busy for `GROW_AFTER_MS`: one for each waiting job, or a spare
   * one if none waits.
   */
  #growIfBusy(): void {
    if (this.#idle.size > 0 || this.#running.size === 0 || !this.#canGrow()) {
      this.#growTimer?.cancel()
      this.#growTimer = undefined
      return
    }

    this.#growTimer ??= this.#deps.clock.after(GROW_AFTER_MS, () => {
      this.#growTimer = undefined

      // Start one worker for each waiting job, and at least one, within the limit for one step (see
      // `GROWTH_MIN`).
      const wanted = Math.min(Math.max(1, this.#waiting.size), Math.max(GROWTH_MIN, this.#running.size))
      while (this.#canGrow() && this.#extra.starting < wanted) void this.#runExtraWorker()
    })
  }

  /** Starts an extra worker, and resolves when it has exited or has failed to start. */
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

  /** Ends a job, and sends its outcome to the RPC thread, together with the number of its state fetches. */
  #end(job: Job, outcome: OffloadOutcome): void {
    job.timer?.cancel()
    this.#releaseFetchPermit(job)
    this.#metrics.calls.add(1, OUTCOME_LABELS[outcome.kind])

    const { fetches = job.call.fetches, hasLostNode } = job.account ?? {}
    if (fetches === undefined || outcome.kind !== 'responded') return job.settle(outcome)

    // If a node has not responded to an expensive fetch, report that as the reason for the forward. The fetch
    // may have brought that node down, so the gateway must not repeat the work on another one (P11 in
    // docs/internals/promises.md).
    let { item } = outcome
    if (item.kind === 'forward' && hasLostNode?.())
      item = { ...item, reason: 'node_lost', otherwise: errorText(job.call.idText, NODE_LOST) }
    job.settle({ ...outcome, fetches, item: fetches > 0 ? { ...item, usedClient: true } : item })
  }

  /** Removes a job from the waiting jobs or the followers. Returns false if it was in neither. */
  #dequeue(job: Job): boolean {
    if (!this.#waiting.remove(job) && !this.#followers.delete(job)) return false

    job.timer?.cancel()
    this.#quota.release(job.callerKey, job.bytes)
    this.#metrics.queued.set(this.#waiting.size)
    return true
  }

  /** Queues a job until a worker is free or its deadline passes, unless the trace cache takes care of it. */
  #enqueue(job: Job): void {
    const { clock } = this.#deps
    if (this.#tryTraceCache(job)) return this.#dispatch()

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

  /**
   * Plans a job's next step with the trace cache. Returns true if the job needs no worker now: either the
   * cache has served it, or a running job is tracing its block, and it has become that job's follower.
   * Returns false if the job must run, whether or not that run fills the cache.
   */
  #tryTraceCache(job: Job): boolean {
    const { clock } = this.#deps
    const { call, fillsUntilMs } = job

    if (clock.nowMs() >= fillsUntilMs) job.filledTo = Infinity
    const step = call.traces && this.#traces.plan(call, call.traces, job.filledTo)
    job.traceStep = step

    if (step?.kind === 'respond') {
      this.#end(job, { kind: 'responded', item: step.item, isCached: true })
      return true
    }
    if (step?.kind !== 'fill') return false

    const isBeingFilled = [...this.#running.values()].some((other) => cacheFillOf(other)?.key === step.key)
    if (!isBeingFilled) return false

    // Wait for the running job, but only for a limited time. Its output may turn out too large to cache, and this job
    // then needs time for a run of its own.
    this.#quota.forceAcquire(job.callerKey, job.bytes)
    this.#followers.add(job)
    job.timer = clock.after(this.#fillTimeMs(job), () => {
      this.#dequeue(job)
      job.filledTo = Infinity
      this.#enqueue(job)
    })
    return true
  }

  /** Returns how long a job may still spend on filling the trace cache, or on waiting for that. */
  #fillTimeMs({ fillsUntilMs }: Job): number {
    return Math.min(this.#options.callTimeMaxMs, fillsUntilMs - this.#deps.clock.nowMs())
  }

  /** Queues the jobs again that have waited for this fill of the trace cache, which has ended. */
  #wakeFollowers(fill: Fill | undefined): void {
    if (fill === undefined) return

    // Iterate over a copy, because a job may become a follower again.
    const followers = [...this.#followers]
    for (const job of followers)
      if (cacheFillOf(job)?.key === fill.key && this.#dequeue(job)) this.#enqueue(job)
  }

  /**
   * Dequeues and returns the next job to run, or undefined if none needs a worker.
   *
   * A job that is unlikely to finish by its deadline is dropped if the caller has a later one of the same method. Under
   * sustained overload, a caller's oldest job is always about to time out, so running the oldest would complete none.
   */
  #takeNext(): Job | undefined {
    const nowMs = this.#deps.clock.nowMs()
    for (let jobs = this.#waiting.nextTurn(); jobs !== undefined; jobs = this.#waiting.nextTurn()) {
      for (const job of jobs) {
        // Expect the shorter of the method's last two runs, and require twice that time as a margin.
        const expectedMs = Math.min(...(this.#lastRunsMs.get(job.call.method) ?? [0]))
        const isLikelyLate = job.untilMs - nowMs < 2 * expectedMs
        const shouldDrop = isLikelyLate && jobs.size !== 1

        this.#dequeue(job)
        if (this.#tryTraceCache(job)) continue
        if (!shouldDrop) return job
        this.#end(job, { kind: 'late' })
      }
    }
    return undefined
  }

  /** Assigns waiting jobs to idle workers, and then adjusts the pool. It runs after every change of jobs or workers. */
  #dispatch(): void {
    const { clock, supply } = this.#deps

    // Prefer the oldest workers. They have compiled the most code and have the warmest caches, and the newer
    // ones can then become idle and stop.
    for (const worker of this.#workers) {
      if (!this.#idle.has(worker)) continue
      const job = this.#takeNext()
      if (job === undefined) break

      this.#clearIdle(worker)
      this.#running.set(worker, job)
      job.runs++
      job.startedMs = clock.nowMs()

      const timeoutMs = this.#startTimer(worker, job)
      // A worker asks for missing state only if `supplied` is present, so send `nothing` before the first fetch.
      const supplied = supply && (job.fetchedState ?? ({ kind: 'nothing' } as const))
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

  /**
   * Notifies the trace cache that a job starts, and returns the fields to add to its `ComputeJob` or to
   * override there.
   */
  #startTrace(job: Job): Partial<ComputeJob> | undefined {
    const { traces } = job.call
    const step = job.traceStep
    if (traces === undefined || step === undefined) return undefined

    const cachedTraces = this.#traces.start(traces, step)
    if (step.kind !== 'fill') return { cachedTraces }

    job.filledTo = step.number
    const fill = { of: traces.tracing.of, isInternal: step.call !== undefined }
    // The caller's own call traces the whole block, so its output can be cached as it is.
    if (step.call === undefined) return { fill }

    // The caller wants only a part of the block. Run `step.call` in its place first, which traces the whole
    // block. That call may neither spool its output nor fetch state, because the caller has not sent it.
    const timeoutMs = this.#fillTimeMs(job)
    return { fill, call: { ...step.call, paging: undefined }, timeoutMs, supplied: undefined }
  }

  /**
   * Starts the timer that ends a running job. Returns the time that the job may run, or undefined if the EVM
   * timeout applies.
   */
  #startTimer(worker: ComputeWorkerHandle, job: Job): number | undefined {
    const { callTimeMaxMs } = this.#options
    const leftMs = job.untilMs - job.startedMs
    job.isPreemptible = false

    // Only a trace or estimate that the caller has sent may outlast the EVM timeout, and only until a later deadline.
    const isCallersOwnCall = cacheFillOf(job)?.call === undefined
    const hasLaterDeadline = Number.isFinite(leftMs) && leftMs > callTimeMaxMs
    const mayOutlast = MAY_OUTLAST_EVM_TIMEOUT.test(job.call.method) && isCallersOwnCall && hasLaterDeadline
    if (!mayOutlast) {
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

  /** Kills the worker unless its job ends within `delayMs` and the grace period. */
  #killAfter(delayMs: number, worker: ComputeWorkerHandle, job: Job): void {
    const { clock, log } = this.#deps
    job.timer?.cancel()
    job.timer = clock.after(delayMs + OVERRUN_MAX_MS, () => {
      log.warn('heavy call overran its timeout, terminating compute worker', { method: job.call.method })
      worker.kill()
    })
  }

  /**
   * Cancels one job that is past the EVM timeout and keeps another caller or method waiting. Does nothing if
   * a worker will soon be free anyway: if the pool is growing or can grow, or a job has already been
   * cancelled.
   */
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

  /** Fetches the state that a job has missed, and queues the job again. If the fetch fails, the job ends with `fallback`. */
  async #fetchAndRequeue(job: Job, need: StateNeed, fallback: OffloadOutcome): Promise<void> {
    const controller = new AbortController()
    job.timer?.cancel()
    this.#fetching.set(job, controller)
    this.#quota.forceAcquire(job.callerKey, job.bytes)

    job.fetchState ??= await this.#createStateFetcher(job, controller.signal)
    const supplied = await job.fetchState?.(need, controller.signal)

    this.#quota.release(job.callerKey, job.bytes)
    this.#fetching.delete(job)
    if (supplied === undefined || controller.signal.aborted) return this.#end(job, fallback)

    job.fetchedState = supplied
    job.filledTo = Infinity
    this.#requeue(job)
  }

  /**
   * Waits for a permit to fetch state, and creates the job's supplier. The supplier is created last, because
   * its timeout starts then. Returns undefined if the replica cannot fetch state, or the job is aborted or
   * times out first.
   */
  async #createStateFetcher(job: Job, signal: AbortSignal): Promise<StateSupplier | undefined> {
    const { callerKey, untilMs } = job
    const { supply, clock } = this.#deps
    if (supply === undefined) return undefined

    const deadline = Number.isFinite(untilMs) ? { clock, untilMs } : undefined
    const outcome = await this.#fetchPermits.acquire({ caller: callerKey, signal, deadline })
    return outcome === 'acquired' ? supply((job.account ??= this.#accountOf(job))) : undefined
  }

  /**
   * Creates the record of a job's fetches. A node is *lost* if it does not respond to an expensive fetch.
   * `hasLostNode` then becomes true for this job, and for all jobs of the same caller whose deadline is not
   * later. That stops the fetches of the job's whole batch, so that they cannot bring down another node.
   */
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

  /** Releases the job's permit to fetch state, if it has one. */
  #releaseFetchPermit(job: Job): void {
    if (job.fetchState !== undefined) this.#fetchPermits.release(job.callerKey)
    job.fetchState = undefined
  }

  /** Cancels a job, whether it is fetching state, waiting or running. */
  #cancel(job: Job): void {
    this.#fetching.get(job)?.abort()

    if (this.#dequeue(job)) {
      this.#releaseFetchPermit(job)
      this.#metrics.calls.add(1, { outcome: 'cancelled' })
      job.settle({ kind: 'failed' })
    }

    // A running job stops by itself once it sees its number in the flag.
    for (const [worker, running] of this.#running) if (running === job) worker.cancelled.set(job.number)
  }
}

/** Returns the fill of the trace cache that a job runs or waits for, if any. */
function cacheFillOf({ traceStep }: Job): Fill | undefined {
  return traceStep?.kind === 'fill' ? traceStep : undefined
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
