/**
 * Time slicing on an RPC thread. A resumable call, such as eth_call, runs for one slice when it arrives, and most end
 * there. A longer one is suspended and continues later, between turns of the event loop, so that the thread keeps
 * serving its sockets. A suspended call holds no *view*, which is a read transaction on the store.
 *
 * A call that has started stays on its thread. So while any call is suspended here, the thread for each new
 * call is chosen before that call starts, from the recent calls of the same *shape*: the same caller, method,
 * contract, function and rough size. Those were `light` if they all ended in their first slice, `medium` if
 * none needed more than `LONG_SLICES`, and `long` if they all did. A light call runs here, and a long one on
 * a compute thread. Most calls in between run on a compute thread if one is idle.
 *
 * Among the suspended calls, the *young* ones, which have had fewer than `LONG_SLICES` slices, go first. The
 * long ones run one after another for each caller and method, as in the compute queue: if they all shared the
 * thread, none would finish under overload.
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
import type { Methods } from '#replica/rpc/call/handler.ts'
import { type CallAttempt, failure, internalFailure, runCallInSteps } from '#replica/rpc/call/run-call.ts'
import { replicaRpcLimits, SLICE_MS } from '#replica/rpc/limits.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import { openRenewingView, type RenewalDeps, type RenewingView } from '#replica/rpc/view/renewing-view.ts'
import { DeadlineExceeded, HeadUnavailable, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { SharedViews } from '#replica/rpc/view/shared-view.ts'
import { CallHistory, LONG_SLICES, type Shape, shapeOf } from './call-history.ts'
import { MAY_OUTLAST_EVM_TIMEOUT } from './compute-queue.ts'
import { WaitingJobs } from './waiting-jobs.ts'

const HELD_BYTES_MAX = replicaRpcLimits.suspendedBytesMax.value
/**
 * The bounds of the memory that a suspended call is charged. The upper one keeps a single call from using up
 * the limit.
 */
export const CHARGED_BYTES_MIN = 2 * 1024 * 1024
const CHARGED_BYTES_MAX = HELD_BYTES_MAX / 2
/**
 * The part of the memory limit that is kept for calls that are usually light, so that they do not queue
 * behind heavy ones.
 */
const RESERVED_BYTES = 2 * CHARGED_BYTES_MIN
/**
 * With this many suspended calls, the thread is saturated, and calls of medium length also go to idle compute
 * threads.
 */
const BACKLOG_CALLS = 8
/** Long calls get at least one slice in this many, so that newer calls cannot starve them. */
const SLICES_PER_LONG_SLICE = 4
/**
 * The suspended calls get one slice for each time that other work has kept the thread busy for this many
 * slices. A flood of light calls makes each turn of the event loop long, and one slice per turn would then
 * starve the suspended calls, which cannot move to an idle thread.
 */
const OTHER_SLICES_PER_SLICE = 3
const SLICES_IN_A_ROW_MAX = 16
/**
 * A call with more EIP-7702 authorizations than this is offloaded. Recovering this many signers takes about 2
 * ms.
 */
const AUTHORIZATIONS_MAX = 32
/**
 * A call whose request is longer than this without its calldata is offloaded. So much text can override about
 * 2,000 accounts, at 64 characters each, which must all be read before the call can be suspended.
 */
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

/**
 * The fields of a request that are needed to schedule its calls. `signal` is read only once a call is
 * suspended.
 */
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

  /** Limits the memory of the suspended calls. */
  readonly #memory = new Semaphore(HELD_BYTES_MAX, { fairShare: true })
  /** Every suspended call, with the bytes that it is charged. Each is also in `#young` or `#long`. */
  readonly #suspended = new Map<SlicedCall, number>()
  /** The suspended calls that have had fewer than `LONG_SLICES` slices, in round-robin order. */
  readonly #young = new Set<SlicedCall>()
  readonly #long = new WaitingJobs<SlicedCall>()

  /** The view of the last call that ended in its first slice. The next call at the same head reuses it. */
  #spareView: RenewingView | undefined
  /** The number of slices that were assigned while a long call was waiting. */
  #contendedSlices = 0
  /** When `#runSlices` was scheduled, or undefined if it is not. */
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

  /**
   * Decides whether a call that has not started should run on a compute thread.
   *
   * @param mayUseIdleThread false if another call of the same batch is already to be offloaded, because a
   * batch uses one compute thread at a time
   */
  shouldOffload(
    call: Call,
    { callerKey, mayUseIdleThread }: { readonly callerKey: CallerKey; readonly mayUseIdleThread: boolean },
  ): boolean {
    const { sharedStatus } = this.#deps
    if (isSlowToStart(call)) return true
    if (this.#isIdle()) return false

    const shape = shapeOf(call, callerKey)
    const length = this.#history.lengthOf(shape)
    if (this.#suspended.size === 0) return length === 'long'

    // A call that is usually light stays here, and may use the reserved memory, unless a similar call is suspended.
    const similar = [...this.#suspended.keys()].filter((other) => other.shape === shape)
    if (length === 'light' && similar.length === 0)
      return !this.#memory.isAvailable(callerKey, CHARGED_BYTES_MIN)

    // Offload a call that would need the reserved memory, or that is likely to be long.
    if (!this.#memory.isAvailable(callerKey, CHARGED_BYTES_MIN + RESERVED_BYTES)) return true
    if (length === 'long' || (length === 'unknown' && similar.length > 0)) return true

    // Keep a medium call unless this thread is saturated. Offload any other call only if it need not queue.
    const isMedium = length === 'medium' && similar.every(({ slices }) => slices < LONG_SLICES)
    if (isMedium && this.#suspended.size < BACKLOG_CALLS) return false
    return mayUseIdleThread && sharedStatus.hasIdleComputeThread()
  }

  /** Records how long a call was, wherever it ran. */
  record(shape: Shape, slices: number): void {
    this.#history.record(shape, slices)
  }

  /**
   * Runs a call's first slice on the view of `batch`, the context of its request. Returns its outcome, or the
   * suspended call.
   */
  start(
    call: Call,
    batch: RpcContext,
    request: Requester,
    trials: Trials | undefined,
  ): SlicedOutcome | SlicedCall {
    const { storeView, head } = batch
    const view = this.#spareView?.isSameAs(storeView, head.head)
      ? this.#spareView
      : openRenewingView(head.head, this.#renewal, storeView)

    const sliced = new SlicedCall({ call, batch, request, view, trials }, this.#deps)
    const outcome = this.#runSlice(sliced, this.#firstSliceMs(request.callerKey))
    this.#spareView = outcome && view
    return outcome ?? sliced
  }

  /** Abandons a call if it is still suspended. Its outcome is then a timeout. */
  cancel(sliced: SlicedCall): void {
    if (this.#remove(sliced)) sliced.abandon()
  }

  /**
   * Returns true if this thread is idle enough to run a new call itself, however long similar calls have
   * been.
   */
  #isIdle(): boolean {
    // The thread does not count as idle while the compute pool keeps the cores busy, because a long call here
    // would then only delay the light ones.
    const { sharedStatus } = this.#deps
    const isPoolBusy = sharedStatus.computeThreads() > 1 && !sharedStatus.hasIdleComputeThread()
    return this.#suspended.size === 0 && !isPoolBusy
  }

  /** Returns how long a new call runs before it is suspended, or Infinity if the memory limit allows no suspension. */
  #firstSliceMs(callerKey: CallerKey): number {
    return this.#memory.isAvailable(callerKey, CHARGED_BYTES_MIN) ? this.#sliceMs() : Infinity
  }

  #sliceMs(): number {
    return this.#deps.sliceMs ?? SLICE_MS
  }

  /** Runs one slice of a call. Returns its outcome, or undefined if it has been suspended. */
  #runSlice(sliced: SlicedCall, sliceMs: number): SlicedOutcome | undefined {
    const outcome = sliced.runSlice(sliceMs)
    if (outcome === undefined) this.#suspend(sliced)
    else if (outcome !== sliced.trials) this.record(sliced.shape, sliced.slices)
    return outcome
  }

  /** Updates the memory that a call is charged after a slice, and queues the call for its next one. */
  #suspend(sliced: SlicedCall): void {
    const bytes = Math.min(Math.max(sliced.heldBytes, CHARGED_BYTES_MIN), CHARGED_BYTES_MAX)
    this.#memory.forceAcquire(sliced.callerKey, bytes)
    this.#memory.release(sliced.callerKey, this.#suspended.get(sliced) ?? 0)
    this.#suspended.set(sliced, bytes)
    this.#gauge.set(this.#suspended.size)

    // Move a young call to the back. A call that is already in `#long` keeps its position there.
    this.#young.delete(sliced)
    if (sliced.slices < LONG_SLICES) this.#young.add(sliced)
    else if (sliced.slices === LONG_SLICES) this.#long.add(sliced)

    this.#schedule()
  }

  /** Removes a call from the suspended ones. Returns false if it was not suspended. */
  #remove(sliced: SlicedCall): boolean {
    const bytes = this.#suspended.get(sliced)
    if (bytes === undefined) return false

    this.#suspended.delete(sliced)
    this.#memory.release(sliced.callerKey, bytes)
    this.#gauge.set(this.#suspended.size)
    if (!this.#young.delete(sliced)) this.#long.remove(sliced)
    return true
  }

  /** Schedules `#runSlices` for the next turn of the event loop, if any call is suspended. */
  #schedule(): void {
    if (this.#scheduledAtMs !== undefined || this.#suspended.size === 0) return

    const { nextTurn, clock } = this.#deps
    this.#scheduledAtMs = clock.nowMs()
    if (nextTurn === undefined) clock.after(0, this.#runSlices)
    else nextTurn(this.#runSlices)
  }

  /** Runs slices of the suspended calls. The longer the thread has been busy with other work, the more slices it runs. */
  readonly #runSlices = (): void => {
    const nowMs = this.#deps.clock.nowMs()
    const otherWorkMs = nowMs - (this.#scheduledAtMs ?? nowMs)
    const dueSlices = Math.floor(otherWorkMs / (OTHER_SLICES_PER_SLICE * this.#sliceMs()))
    const slices = Math.min(Math.max(1, dueSlices), SLICES_IN_A_ROW_MAX)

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

  /** Chooses the call that gets the next slice. */
  #next(): SlicedCall | undefined {
    // Above the memory limit, run only the largest call, so that no other grows until that one has freed its memory.
    const all = [...this.#suspended.keys()]
    const totalBytes = all.reduce((sum, { heldBytes }) => sum + heldBytes, 0)
    if (totalBytes > HELD_BYTES_MAX)
      return all.reduce((largest, one) => (one.heldBytes > largest.heldBytes ? one : largest))

    const hasLongCall = this.#long.size > 0
    if (hasLongCall) this.#contendedSlices++
    const isLongCallDue = hasLongCall && this.#contendedSlices % SLICES_PER_LONG_SLICE === 0

    const [young] = this.#young
    if (young !== undefined && !isLongCallDue) return young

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

/** How a call has ended. A `Trials` object means that the run has missed a page, and must be repeated. */
export type SlicedOutcome = CallAttempt | HeadUnavailable | Trials

/** What a call needs to start. */
interface Start {
  readonly call: Call
  readonly batch: RpcContext
  readonly request: Requester
  readonly view: RenewingView
  /** The trials that the run belongs to (call/trial.ts). If undefined, the call's reads wait for the disk. */
  readonly trials: Trials | undefined
}

/** One resumable call. Its timeout counts only the time that it runs, including its earlier trials. */
export class SlicedCall {
  readonly call: Call
  readonly callerKey: CallerKey
  readonly shape: Shape
  readonly trials: Trials | undefined
  /** The slices that the call has run, and the memory that it held after the last one. */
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

  constructor({ call, batch, request, view, trials }: Start, { clock, methods, log }: SlicedCallsDeps) {
    this.call = call
    this.callerKey = request.callerKey
    this.shape = shapeOf(call, request.callerKey)
    this.trials = trials
    this.#request = request
    this.#view = view
    this.#clock = clock
    this.#log = log

    // Time the call on a clock that stops while the call is suspended. Its limit is the EVM timeout, except
    // that a trace or an estimate may run until the request's deadline if that is later.
    const { head, announcedNumber, config, missed, cache, settings, clientTip, gasMax, options, offloadNow } =
      batch
    const runningMs = createRunningClock({ nowMs: () => clock.nowMs() - this.#waitedMs })
    const startMs = runningMs()
    const leftMs = (request.untilMs ?? startMs) - startMs
    const timeMaxMs = options.callTimeMaxMs
    const mayOutlast = leftMs > timeMaxMs && MAY_OUTLAST_EVM_TIMEOUT.test(call.method)
    const untilMs = startMs + (mayOutlast ? leftMs : timeMaxMs)
    const earlierMs = trials?.spentMs ?? 0

    const { pageCache } = view.storeView

    // At each cancellation point, end a trial that has guessed too much, move to a compute thread before a
    // long step that cannot be interrupted, and enforce the timeout.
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

    this.#steps = runCallInSteps(call, context, methods, log)
  }

  /** Returns the promise for the outcome of a call that was suspended, with its resolvers. */
  ending(): PromiseWithResolvers<SlicedOutcome> {
    return (this.#ending ??= Promise.withResolvers())
  }

  /** Returns true if the call's request has been aborted, or has passed its deadline. */
  isUnwanted(nowMs: number): boolean {
    return this.#request.signal.aborted || nowMs >= (this.#request.untilMs ?? Infinity)
  }

  /**
   * Runs the call for one slice, and releases its view. Returns the outcome, or undefined if the call is
   * suspended.
   */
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

  /** Ends a suspended call with a timeout error. */
  abandon(): void {
    const timedOut = failure(this.call, TIMED_OUT)
    this.#steps.return(timedOut)
    this.ending().resolve(timedOut)
  }
}
