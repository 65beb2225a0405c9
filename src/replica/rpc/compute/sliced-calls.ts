/**
 * Time slicing on an RPC thread. A resumable call, such as eth_call, runs for one slice when it arrives, and most end
 * there. A longer one is suspended and continues later, between turns of the event loop, so that the thread keeps
 * serving its sockets. A suspended call holds no store view.
 *
 * A call that has started stays on its thread. So while a call is suspended here, each new one is placed before it
 * starts: here if similar calls have been short, and otherwise on a compute thread if they were all long or one is idle.
 *
 * Calls that have had only a few slices go first. The others run one after another, in the order of the compute queue:
 * if they all shared the thread, none would finish under overload.
 */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Steps } from '#base/lib/steps.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { createRunningClock } from '#base/io/pauses.ts'
import type { Trials } from '#base/io/storage/page-cache.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Handler, Methods } from '#replica/rpc/call/handler.ts'
import { type CallAttempt, failure, internalFailure, runCallInSteps } from '#replica/rpc/call/run-call.ts'
import { replicaRpcLimits, SLICE_MS } from '#replica/rpc/limits.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import { openRenewingView, type RenewalDeps, type RenewingView } from '#replica/rpc/view/renewing-view.ts'
import { DeadlineExceeded, HeadUnavailable, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { SharedViews } from '#replica/rpc/view/shared-view.ts'
import { CallHistory, LONG_SLICES, shapeOf } from './call-history.ts'
import { MAY_OUTLAST_EVM_TIMEOUT } from './compute-queue.ts'
import { WaitingJobs } from './waiting-jobs.ts'

const HELD_BYTES_MAX = replicaRpcLimits.suspendedBytesMax.value
/** The least that a suspended call counts for, and the most, so that a single one cannot turn all others away. */
export const CHARGED_BYTES_MIN = 2 * 1024 * 1024
const CHARGED_BYTES_MAX = HELD_BYTES_MAX / 2
/** Left free for calls that are usually light, which would otherwise queue behind their caller's heavy ones. */
const RESERVED_BYTES = 2 * CHARGED_BYTES_MIN
/** With this many suspended calls, the thread is saturated, and an idle compute thread helps with medium ones too. */
const BACKLOG_CALLS = 8
/** Long calls get at least one turn in this many. */
const TURNS_PER_LONG_TURN = 4
/**
 * A flood of light calls makes each turn of the event loop long. Suspended calls then get a slice for every so many
 * slices' worth of that time, because they cannot move to an idle thread.
 */
const OTHER_SLICES_PER_SLICE = 3
const SLICES_IN_A_ROW_MAX = 16
/** Recovering this many signers takes about 2 ms. */
const AUTHORIZATIONS_MAX = 32
/** Text of a request apart from its calldata. This much can override 2,000 accounts, which must all be read. */
const SETUP_LENGTH_MAX = 128 * 1024

export interface SlicedCallsDeps {
  readonly views: SharedViews
  readonly sharedStatus: Pick<SharedStatus, 'hasIdleComputeThread' | 'computeThreads'>
  readonly revisionOf: RevisionOf
  readonly methods: Methods
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  /** Runs a function after the event loop has polled for I/O. Default: a timer. */
  readonly nextTurn?: ((run: () => void) => void) | undefined
  /** Overrides `SLICE_MS`. */
  readonly sliceMs?: number | undefined
}

/** The part of a request that schedules its calls. `signal` is read only once a call is suspended. */
export interface Requester {
  readonly callerKey?: CallerKey
  readonly signal: AbortSignal
  readonly untilMs?: number | undefined
}

/** The resumable calls of one RPC thread. */
export class SlicedCalls {
  readonly #deps: SlicedCallsDeps
  readonly #renewal: RenewalDeps
  readonly #gauge: ReturnType<Meter['additiveGauge']>
  readonly #history = new CallHistory()
  readonly #room = new Semaphore(HELD_BYTES_MAX, { fairShare: true })
  /** Every suspended call, with the bytes that it is charged. Each is also in `#young` or `#long`. */
  readonly #suspended = new Map<SlicedCall, number>()
  readonly #young = new Set<SlicedCall>()
  readonly #long = new WaitingJobs<SlicedCall>()
  /** The view of the last call that ended in its first slice. The next call at that head takes it over. */
  #spareView: RenewingView | undefined
  #turns = 0
  /** Set while a turn is scheduled. */
  #scheduledAtMs: number | undefined

  constructor(deps: SlicedCallsDeps) {
    this.#deps = deps
    const { views, clock, revisionOf } = deps
    this.#renewal = { store: { view: () => views.acquire() }, clock, revisionOf }
    this.#gauge = deps.meter.additiveGauge(
      'drover_replica_calls_suspended',
      'Suspended calls: those that RPC threads are running in time slices.',
    )
  }

  /** Returns true if a call that is quick to start runs here, whatever similar calls have been like. */
  isIdle(): boolean {
    // If the pool keeps the cores busy, a long call here would only delay the light ones.
    const { sharedStatus } = this.#deps
    const isPoolBusy = sharedStatus.computeThreads() > 1 && !sharedStatus.hasIdleComputeThread()
    return this.#suspended.size === 0 && !isPoolBusy
  }

  /** Returns how long a new call runs before it is suspended. If there is no room for that, it runs to its end. */
  firstSliceMs(callerKey: CallerKey): number {
    return this.#room.isAvailable(callerKey, CHARGED_BYTES_MIN) ? this.#sliceMs() : Infinity
  }

  /** Decides whether a call that has not started should run on a compute thread. */
  shouldOffload(
    call: Call,
    { callerKey, mayUseIdleThread }: { readonly callerKey: CallerKey; readonly mayUseIdleThread: boolean },
  ): boolean {
    const { sharedStatus } = this.#deps
    if (isSlowToStart(call)) return true
    if (this.isIdle()) return false

    const shape = shapeOf(call, callerKey)
    const length = this.#history.lengthOf(shape)
    if (this.#suspended.size === 0) return length === 'long'

    const twins = [...this.#suspended.keys()].filter((other) => other.shape === shape)
    if (length === 'light' && twins.length === 0) return !this.#room.isAvailable(callerKey, CHARGED_BYTES_MIN)
    if (!this.#room.isAvailable(callerKey, CHARGED_BYTES_MIN + RESERVED_BYTES)) return true
    if (length === 'long' || (length === 'unknown' && twins.length > 0)) return true
    const isMedium = length === 'medium' && twins.every(({ slices }) => slices < LONG_SLICES)
    if (isMedium && this.#suspended.size < BACKLOG_CALLS) return false
    return mayUseIdleThread && sharedStatus.hasIdleComputeThread()
  }

  /** Records how long a call was, wherever it ran. */
  record(shape: string, slices: number): void {
    this.#history.record(shape, slices)
  }

  /** Runs a call's first slice on the view of `batch`, and returns its outcome or the suspended call. */
  start(
    call: Call,
    batch: RpcContext,
    { request, trials, handler }: Pick<Start, 'request' | 'trials' | 'handler'>,
  ): SlicedOutcome | SlicedCall {
    const { storeView, head } = batch
    const view = this.#spareView?.isSameAs(storeView, head.head)
      ? this.#spareView
      : openRenewingView(head.head, this.#renewal, storeView)
    const sliced = new SlicedCall({ call, batch, request, view, trials, handler }, this.#deps)
    const outcome = this.#runSlice(sliced, this.firstSliceMs(request.callerKey))
    this.#spareView = outcome && view
    return outcome ?? sliced
  }

  /** Abandons a call if it is still suspended. Its outcome is then a timeout. */
  cancel(sliced: SlicedCall): void {
    if (this.#remove(sliced)) sliced.abandon()
  }

  #sliceMs(): number {
    return this.#deps.sliceMs ?? SLICE_MS
  }

  #runSlice(sliced: SlicedCall, sliceMs: number): SlicedOutcome | undefined {
    const outcome = sliced.runSlice(sliceMs)
    if (outcome === undefined) this.#suspend(sliced)
    else if (outcome !== sliced.trials) this.record(sliced.shape, sliced.slices)
    return outcome
  }

  #suspend(sliced: SlicedCall): void {
    const bytes = Math.min(Math.max(sliced.heldBytes, CHARGED_BYTES_MIN), CHARGED_BYTES_MAX)
    this.#room.forceAcquire(sliced.callerKey, bytes)
    this.#room.release(sliced.callerKey, this.#suspended.get(sliced) ?? 0)
    this.#suspended.set(sliced, bytes)
    this.#gauge.set(this.#suspended.size)
    this.#young.delete(sliced)
    if (sliced.slices < LONG_SLICES) this.#young.add(sliced)
    else if (sliced.slices === LONG_SLICES) this.#long.add(sliced)
    this.#schedule()
  }

  #remove(sliced: SlicedCall): boolean {
    const bytes = this.#suspended.get(sliced)
    if (bytes === undefined) return false
    this.#suspended.delete(sliced)
    this.#room.release(sliced.callerKey, bytes)
    this.#gauge.set(this.#suspended.size)
    if (!this.#young.delete(sliced)) this.#long.remove(sliced)
    return true
  }

  #schedule(): void {
    if (this.#scheduledAtMs !== undefined || this.#suspended.size === 0) return
    const { nextTurn, clock } = this.#deps
    this.#scheduledAtMs = clock.nowMs()
    if (nextTurn === undefined) clock.after(0, this.#turn)
    else nextTurn(this.#turn)
  }

  readonly #turn = (): void => {
    const nowMs = this.#deps.clock.nowMs()
    const earned = (nowMs - (this.#scheduledAtMs ?? nowMs)) / (OTHER_SLICES_PER_SLICE * this.#sliceMs())
    const slices = Math.min(Math.max(1, Math.floor(earned)), SLICES_IN_A_ROW_MAX)
    for (const sliced of this.#suspended.keys()) if (sliced.isUnwanted(nowMs)) this.cancel(sliced)
    for (let i = 0; i < slices; i++) {
      const next = this.#next()
      if (next === undefined) break
      const outcome = this.#runSlice(next, this.#sliceMs())
      if (outcome !== undefined && this.#remove(next)) next.ending().resolve(outcome)
    }
    this.#scheduledAtMs = undefined
    this.#schedule()
  }

  #next(): SlicedCall | undefined {
    // Over the memory limit only the largest call may grow, until it ends.
    const all = [...this.#suspended.keys()]
    if (all.reduce((sum, { heldBytes }) => sum + heldBytes, 0) > HELD_BYTES_MAX)
      return all.reduce((largest, one) => (one.heldBytes > largest.heldBytes ? one : largest))
    const [young] = this.#young
    const isLongTurn = this.#long.size > 0 && ++this.#turns % TURNS_PER_LONG_TURN === 0
    if (young !== undefined && !isLongTurn) return young
    const [oldest] = this.#long.nextTurn() ?? []
    return oldest
  }
}

/** Returns true if much work precedes a call's first instruction, before which it cannot be suspended. */
function isSlowToStart({ params, requestText }: Call): boolean {
  const first: unknown = Array.isArray(params) ? params[0] : undefined
  const { input, data, authorizationList } = (first ?? {}) as Readonly<Record<string, unknown>>
  return (
    lengthOf(authorizationList) > AUTHORIZATIONS_MAX ||
    requestText.length - lengthOf(input) - lengthOf(data) > SETUP_LENGTH_MAX
  )
}

function lengthOf(value: unknown): number {
  return typeof value === 'string' || Array.isArray(value) ? value.length : 0
}

/** `Trials` stands for a run that has missed a page, and must be repeated. */
export type SlicedOutcome = CallAttempt | HeadUnavailable | Trials

interface Start {
  readonly call: Call
  readonly batch: RpcContext
  readonly request: Requester
  readonly view: RenewingView
  /** Without these, its reads block. */
  readonly trials: Trials | undefined
  /** Replaces the method's handler, to continue a call that has begun on the fast path. */
  readonly handler?: Handler | undefined
}

/** One resumable call. Its timeout counts only the time that it runs, including its earlier trials. */
export class SlicedCall {
  readonly call: Call
  readonly callerKey: CallerKey
  readonly shape: string
  readonly trials: Trials | undefined
  slices = 0
  heldBytes = 0
  readonly #request: Requester
  readonly #view: RenewingView
  readonly #clock: Clock
  readonly #log: Logger
  readonly #steps: Steps<CallAttempt>
  #ending: PromiseWithResolvers<SlicedOutcome> | undefined
  #suspendedAtMs = 0
  #waitedMs = 0
  #sliceEndsMs = 0

  constructor(
    { call, batch, request, view, trials, handler }: Start,
    { clock, methods, log }: SlicedCallsDeps,
  ) {
    this.call = call
    this.callerKey = request.callerKey
    this.shape = shapeOf(call, request.callerKey)
    this.trials = trials
    this.#request = request
    this.#view = view
    this.#clock = clock
    this.#log = log
    const { head, announcedNumber, config, missed, cache, settings, clientTip, gasMax, options, offloadNow } =
      batch
    const runningMs = createRunningClock({ nowMs: () => clock.nowMs() - this.#waitedMs })
    const startMs = runningMs()
    const leftMs = (request.untilMs ?? startMs) - startMs
    const timeMaxMs = options.callTimeMaxMs
    const untilMs =
      startMs + (leftMs > timeMaxMs && MAY_OUTLAST_EVM_TIMEOUT.test(call.method) ? leftMs : timeMaxMs)
    const earlierMs = trials?.spentMs ?? 0
    const { pageCache } = view.storeView
    const pace: Pace = (next) => {
      pageCache.limitGuessing()
      if (next === 'long') offloadNow?.()
      if (runningMs() + earlierMs > untilMs) throw new DeadlineExceeded()
    }
    const isSliceOver = (): boolean => {
      view.pace()
      return clock.nowMs() >= this.#sliceEndsMs
    }
    const context: RpcContext = {
      storeView: view.storeView,
      callerKey: request.callerKey,
      evidence: batch.evidence,
      head,
      announcedNumber,
      config,
      missed,
      cache,
      settings,
      clientTip,
      gasMax,
      options,
      nowMs: runningMs,
      pace,
      isSliceOver,
      offloadNow,
    }
    this.#steps = runCallInSteps(
      call,
      context,
      handler ? { get: () => ({ handler, costClass: 'compute' }) } : methods,
      log,
    )
  }

  /** The outcome of a call that was suspended. */
  ending(): PromiseWithResolvers<SlicedOutcome> {
    return (this.#ending ??= Promise.withResolvers())
  }

  isUnwanted(nowMs: number): boolean {
    return this.#request.signal.aborted || nowMs >= (this.#request.untilMs ?? Infinity)
  }

  /** Returns undefined if the call is suspended. */
  runSlice(sliceMs: number): SlicedOutcome | undefined {
    const nowMs = this.#clock.nowMs()
    const { trials } = this
    this.#sliceEndsMs = nowMs + sliceMs
    try {
      if (this.slices++ > 0) {
        this.#waitedMs += nowMs - this.#suspendedAtMs
        this.#view.renew()
      }
      const step = this.#view.storeView.pageCache.run(trials, () => this.#steps.next())
      if (step.done === true) return trials?.misses ? trials : step.value
      this.heldBytes = step.value ?? 0
      this.#suspendedAtMs = this.#clock.nowMs()
      return undefined
    } catch (error) {
      this.#steps.return(failure(this.call, TIMED_OUT))
      if (trials?.misses) return trials
      return error instanceof HeadUnavailable ? error : internalFailure(this.call, error, this.#log)
    } finally {
      this.#view.release()
    }
  }

  abandon(): void {
    const timedOut = failure(this.call, TIMED_OUT)
    this.#steps.return(timedOut)
    this.ending().resolve(timedOut)
  }
}
