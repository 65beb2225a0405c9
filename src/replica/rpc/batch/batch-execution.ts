/**
 * Schedules the calls of a JSON-RPC batch, or a single call, at one head: every call reads the same block (P8 in
 * docs/internals/promises.md).
 *
 * A call runs in one of three ways: to its end on this RPC thread, on this thread in time slices between
 * which it is *suspended*, or on a compute thread. A batch has at most one call in time slices, and one on a
 * compute thread. It keeps its results while it waits, so no call runs twice.
 *
 * The batch as a whole also yields to the event loop after a time slice of `SLICE_MS_MAX`. It is then a
 * *long* batch, and needs one of the thread's few permits to continue. It reads through a *view*, a read
 * transaction on the store.
 *
 * | the batch waits                        | holding                          | until                           |
 * |----------------------------------------|----------------------------------|---------------------------------|
 * | for a permit, after its first slice    | its results                      | another long batch has ended    |
 * | between its further slices             | its results, view and permit     | the event loop has polled       |
 * | for the disk                           | its results                      | the missed pages have arrived   |
 * | for its suspended call                 | its results, and the call's EVM  | the call's last slice           |
 * | for a permit to use compute threads    | its results                      | another such batch has ended    |
 * | for a compute thread                   | its results, and that permit     | the call has run there          |
 *
 * Only a few long batches run at once. Otherwise each would advance a little while holding its partial results, and none
 * would finish. After a wait, a batch takes a fresh view. If that cannot serve its head, the outcome is `notHeld`.
 *
 * Calls on this thread run as trials: a run that needs a page from disk is discarded, and repeated once the page is loaded
 * (base/io/storage/page-cache.ts). While one call waits for the disk, the calls after it are tried too, so that their reads
 * overlap. The results of this look-ahead are dropped, so that size limits still apply in the order of the calls.
 *
 * If a call reads state that this replica lacks, the replica either fetches the state or *hands the call over*: it returns
 * the call to the gateway, which sends it to a complete replica or a node.
 */
import { assert } from '#base/lib/assert.ts'
import { MISSES_MAX, Trials } from '#base/io/storage/page-cache.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import type { ForwardItem, ResponseItem, RpcResponse } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { isResumable } from '#replica/rpc/call/handler.ts'
import { type CallResponse, failure, type Retry, retryLater, runCall } from '#replica/rpc/call/run-call.ts'
import { runTrial } from '#replica/rpc/call/trial.ts'
import { shapeOf } from '#replica/rpc/compute/call-history.ts'
import type { HeavyCall, OffloadOutcome } from '#replica/rpc/compute/compute-messages.ts'
import { JOB_BYTES_MIN } from '#replica/rpc/compute/compute-queue.ts'
import { SlicedCall, type SlicedOutcome } from '#replica/rpc/compute/sliced-calls.ts'
import { streamPages } from '#replica/rpc/compute/streamed-pages.ts'
import { CONTENDED_BATCH_CALLS_MAX, DISCARDED_MS_PER_UNIT, replicaRpcLimits } from '#replica/rpc/limits.ts'
import { mayUseTraceCache, tracedBlocksOf } from '#replica/rpc/methods/traced-blocks.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'
import { BlockNotYetServed, HeadUnavailable, OffloadRequired } from '#replica/rpc/view/rpc-context.ts'
import type { BatchOutcome, Calls, ExecutionDeps, RequestContext } from './batch.ts'
import { type BatchContext, OFFLOAD } from './batch-context.ts'
import { BatchPermits } from './batch-permits.ts'
import { BatchResponses } from './batch-responses.ts'

/** A batch yields to the event loop after this time slice. */
const SLICE_MS_MAX = 20
/**
 * The length of the responses after which a batch's first time slice ends, so that it needs a permit to
 * produce more.
 */
const FIRST_SLICE_LENGTH_MAX = 256 * 1024
const LONG_BATCHES_MAX = replicaRpcLimits.longBatchesMax.value
const WAITING_LENGTH_MAX = replicaRpcLimits.waitingBatchBytesMax.value

/** The time that one batch may spend on fetching missing state. Calls that still miss state are then handed over. */
const FETCHING_MS_MAX = replicaRpcLimits.requestFetchTimeMaxMs.value
/**
 * Once a batch has handed over this many calls, it hands over further ones at once, without running them on a
 * compute thread to find or fetch their missing keys.
 */
const HANDED_OVER_MAX = 64
/**
 * How long a call that must go to a node may first wait for a compute thread. That thread runs it to find all
 * its missing keys, beyond the first, so that they can be fetched in the background for later calls.
 */
const SEARCH_WAIT_MS_MAX = 50

/**
 * The methods whose result is streamed if the call is sent alone, and is rejected as too large if it is in a
 * batch.
 */
const STREAMED = /^(eth_(getLogs|simulateV1|callMany)|debug_trace(Block|Transaction|Call)|trace_)/
/** The time for trying later calls during one wait for the disk, and how often each of them is tried. */
const LOOK_AHEAD = { msMax: 8, triesMax: 4 }

const FAILED: RpcError = { code: CODE.internal, message: 'internal error' }
/** The placeholder for the response of a suspended call. */
const PENDING: ResponseItem = { kind: 'silent' }
const NOT_HELD: BatchOutcome = { kind: 'notHeld' }
const BUSY: BatchOutcome = { kind: 'busy' }
const LATE: BatchOutcome = { kind: 'late' }
const SWITCHING: BatchOutcome = { kind: 'switching' }

/** The input for one execution of a request body. */
export interface Execution {
  readonly body: Calls
  readonly request: RequestContext
}

/** Where a call starts: on this thread to its end, on this thread in time slices, or on a compute thread. */
type RunMode = 'here' | 'slices' | 'compute'

/** A call that has started on this thread, with the index of its response. */
interface Started {
  readonly at: number
  readonly call: Call
  readonly startMs: number
}

/** A call that is to run on a compute thread, with the index of its response. */
interface Offloaded {
  readonly at: number
  readonly call: HeavyCall
  /** Present if the call has missed state and may be handed over. This item is then its response. */
  readonly handOver?: ForwardItem | undefined
}

/** What `#setResponse` must know about a call that ran on a compute thread. */
interface Computed {
  /** The call's error response, if its result is too large for a batch but could be streamed alone. */
  readonly refusal?: string | undefined
  /** True if the call has waited for state to be fetched, from a complete replica or from a node. */
  readonly hasFetched?: boolean
}

/** Decides where each call of one batch runs, and what it waits for. */
export class BatchExecution {
  readonly #body: Calls
  readonly #request: RequestContext
  readonly #context: BatchContext
  readonly #permits: BatchPermits
  readonly #responses: BatchResponses
  readonly #deps: ExecutionDeps

  /** The current time slice ends at this time, or when the responses reach this length. */
  #sliceEndsMs: number
  #sliceEndsLength = FIRST_SLICE_LENGTH_MAX
  /** The call that is running in time slices, if there is one. */
  #suspended: (Started & { readonly sliced: SlicedCall }) | undefined
  /** The calls that are to run on a compute thread. */
  readonly #toOffload: Offloaded[] = []

  /** The trials and the start time of the next call, if it has missed a page and is about to be repeated. */
  #repeated: { readonly trials: Trials; readonly startMs: number } | undefined
  /** How often `#lookAhead` has tried each call, by the call's index. */
  #tries: Uint8Array | undefined
  /** The time of discarded trials that the caller has not been charged for. */
  #unchargedMs = 0

  /**
   * The number of calls that missed state and were handed over, and the time at which the first call missed
   * state.
   */
  #handedOver = 0
  #firstMissMs: number | undefined

  /** @param context its view is released by `release` */
  constructor({ body, request }: Execution, context: BatchContext, deps: ExecutionDeps) {
    this.#body = body
    this.#request = request
    this.#context = context
    this.#permits = new BatchPermits(request, deps)
    this.#responses = new BatchResponses(body.batch, context.settings.batchResponseBytesMax)
    this.#deps = deps
    this.#sliceEndsMs = context.startMs + SLICE_MS_MAX
  }

  /** Runs the batch. Returns synchronously if the batch ends in its first time slice. */
  start(): BatchOutcome | Promise<BatchOutcome> {
    const context = this.#context
    if (!context.findHead(this.#body)) return NOT_HELD

    // Serve nothing while the store is between two heads, in a reorg that spans several transactions.
    if (context.storeView.catchingUpTo !== undefined) return SWITCHING

    // Make the batch wait for a permit even before its first time slice, if it is large and all permits are
    // taken, or if the waiting batches hold too many results. If every batch of a burst got a first slice,
    // this thread would miss its heartbeats.
    const { count, waitingLength } = this.#deps.long
    const { length } = this.#body.items
    const isContended = length > CONTENDED_BATCH_CALLS_MAX && count >= LONG_BATCHES_MAX
    const isOverMemoryLimit = length > 1 && waitingLength > WAITING_LENGTH_MAX
    return isContended || isOverMemoryLimit ? this.#yieldAndResume(0) : this.#runFrom(0)
  }

  /** Releases all that the batch holds, and abandons its suspended call. */
  release(): void {
    this.#context.unbind()
    this.#permits.release()
    if (this.#suspended !== undefined) this.#deps.sliced.cancel(this.#suspended.sliced)
  }

  /**
   * Passes the permit for long batches on to the code that sends the response, which releases it once the
   * response is sent.
   */
  transferPermit(): void {
    this.#permits.transferLong()
  }

  /**
   * Starts the calls in order from index `first` on, and then finishes the batch. It pauses, and later
   * continues at the same call, if the time slice ends, if that call has missed a page, or if it needs time
   * slices while an earlier call is still suspended.
   *
   * `context.startMs` is the time of the last `context.tick()`, which follows every call.
   */
  #runFrom(first: number): BatchOutcome | Promise<BatchOutcome> {
    const context = this.#context
    const { items } = this.#body

    for (let at = first; at < items.length; at++) {
      if (context.startMs >= this.#sliceEndsMs || this.#responses.length >= this.#sliceEndsLength) {
        this.#permits.countAsLong()
        return this.#yieldAndResume(at)
      }

      const item = items[at] as Calls['items'][number]
      if (item.kind === 'rejected') {
        this.#responses.set(at, { kind: 'responded', json: item.json })
        continue
      }

      const { call } = item
      const mode = this.#runModeOf(call)
      if (mode === 'slices' && this.#suspended !== undefined) return this.#waitForSuspended(at)

      const trials = this.#repeated?.trials ?? new Trials(context.callerKey)
      const startMs = this.#repeated?.startMs ?? context.startMs
      const outcome = this.#run(call, mode, trials)
      context.tick()
      this.#repeated = outcome === trials ? { trials, startMs } : undefined

      // A run that has missed a page returns its `Trials`. Repeat the call once the page is loaded.
      if (outcome instanceof Trials)
        return this.#waitForDisk(trials, this.#lookAhead(at + 1)).then(() => this.#resume(at))
      if (outcome instanceof SlicedCall) {
        this.#suspended = { at, call, startMs, sliced: outcome }
        this.#responses.reserve(at, PENDING)
        continue
      }

      const ended = this.#handleLocalOutcome({ at, call, startMs }, outcome)
      if (ended !== undefined) return ended
    }

    return this.#finish()
  }

  /**
   * Completes the batch once every call has started or has been marked for a compute thread. It responds at
   * once if no call is offloaded or suspended.
   */
  #finish(): BatchOutcome | Promise<BatchOutcome> {
    const { length } = this.#body.items

    // A batch of several calls needs a permit to use compute threads. If none is free, hand over the calls
    // that allow it, and wait for the permit only if others remain.
    const needsPermit = this.#toOffload.length > 0 && length > 1
    if (needsPermit && !this.#permits.tryAcquireHeavy()) {
      this.#handOverAll()
      if (this.#toOffload.length > 0) return this.#waitToOffload()
    }

    // If calls are offloaded, `#runOffloaded` waits for the suspended call after them.
    if (this.#toOffload.length === 0 && this.#suspended !== undefined) return this.#waitForSuspended(length)

    const { head, storeView } = this.#context
    const verifiedNumber = Math.min(storeView.heads.verified.number, head.head.number)
    const response = this.#responses.toResponse(head.head, verifiedNumber)
    return this.#toOffload.length === 0 ? { kind: 'responded', response } : this.#runOffloaded(response)
  }

  /** Decides where a call starts. */
  #runModeOf(call: Call): RunMode {
    const { offload, methods, sliced, pausedScans } = this.#deps
    const { callerKey } = this.#request
    const method = methods.get(call.method)

    if (method !== undefined && isResumable(method.handler)) {
      if (offload === undefined) return 'slices'

      // Consider an idle compute thread only for the first offloaded call, because a batch uses one at a
      // time.
      const mayUseIdleThread = this.#toOffload.length === 0
      return sliced.shouldOffload(call, { callerKey, mayUseIdleThread }) ? 'compute' : 'slices'
    }

    // Start a log search on a compute thread if this thread could not hold its partial result when it pauses.
    const cannotPause = call.method === 'eth_getLogs' && !pausedScans.isAvailable(callerKey, JOB_BYTES_MIN)
    const isHeavy = method?.costClass === 'compute' || cannotPause
    return offload !== undefined && isHeavy ? 'compute' : 'here'
  }

  /**
   * Runs one trial of a call, or its first time slice. For a call that is to run on a compute thread, it only
   * looks up the cached traces that may serve the call.
   *
   * Returns the call's `Trials` if it has missed a page, a `SlicedCall` if it is suspended, and otherwise an
   * outcome for `#handleLocalOutcome`.
   */
  #run(call: Call, mode: RunMode, callTrials: Trials): SlicedOutcome | SlicedCall {
    const context = this.#context
    const { methods, log, offload, metrics, revisionOf, sliced } = this.#deps
    const { untilMs = Number.POSITIVE_INFINITY } = this.#request

    if (mode === 'compute' && !mayUseTraceCache(call, context)) return OFFLOAD
    if (this.#responses.isFull) return this.#responses.skip(call)
    if (context.startMs >= untilMs) return failure(call, TIMED_OUT)

    // Once further trials would cost more time than they save, let the call's reads block. Move it to a
    // compute thread for that, unless a reorg has removed the head, which compute threads then cannot serve.
    const isExhausted = callTrials.discarded > 0 && !context.storeView.pageCache.isWorthRepeating(callTrials)
    if (callTrials.discarded > 0) metrics.countTrial(isExhausted ? 'blocking' : 'trial')
    if (isExhausted && offload !== undefined && !context.storeView.isSideChain) return OFFLOAD
    const trials = isExhausted ? undefined : callTrials

    if (mode === 'slices') return sliced.start(call, context, this.#request, trials)
    if (mode === 'compute')
      return runTrial(trials, context, () => {
        const traces = tracedBlocksOf(call, context, revisionOf(context.storeView))
        return traces ? Object.assign(new OffloadRequired(), { traces }) : OFFLOAD
      })

    context.startTurn()
    return runTrial(trials, context, () => runCall(call, context, methods, log))
  }

  /**
   * Handles the outcome of a call that ran on this thread: sets its response, or marks it for a compute
   * thread. Returns undefined if the batch goes on. Returns the batch's outcome if the batch ends here,
   * because its head is gone or because it must wait for a block.
   */
  #handleLocalOutcome(
    { at, call, startMs }: Started,
    outcome: Exclude<SlicedOutcome, Trials>,
  ): BatchOutcome | undefined {
    if (outcome instanceof HeadUnavailable) return NOT_HELD
    if (outcome instanceof OffloadRequired)
      return this.#markForOffload(at, { ...call, traces: outcome.traces })
    if (outcome instanceof BlockNotYetServed)
      return this.#responses.set(at, retryLater(call, notYetServed(outcome.number)).item)

    // A search over many blocks, such as `eth_getLogs`, has used up its time on this thread. It continues on
    // a compute thread.
    if (outcome.progress !== undefined) {
      this.#permits.holdPausedScan(Math.max(JOB_BYTES_MIN, outcome.progressBytes ?? 0))
      return this.#markForOffload(at, { ...call, resumed: outcome.progress })
    }

    // If the call has missed state, a compute thread may still fetch that state, or find the call's other missing keys.
    if (outcome.item.kind === 'forward') {
      if (this.#waitsForState(call, outcome.item))
        return this.#markForOffload(at, call, this.#mayHandOver(call) ? outcome.item : undefined)
      if (this.#maySearchKeys(call, outcome.item))
        return this.#markForOffload(at, { ...call, hasMissed: true }, outcome.item)
    }

    this.#deps.metrics.count(call.method, (this.#context.startMs - startMs) / 1_000, outcome.errorCode)
    if (outcome.free !== undefined) this.#responses.borrow(outcome.free)
    return this.#setResponse(at, call, outcome.item)
  }

  /**
   * Sets the final response of a call. If the replica lacks the full state, also counts the call as a state
   * hit or miss.
   */
  #setResponse(
    at: number,
    call: Call,
    item: ResponseItem,
    { refusal, hasFetched }: Computed = {},
  ): undefined {
    const { missed, storeView } = this.#context
    const { metrics, sharedStatus } = this.#deps

    // `missed` is the callback that reports missing keys. It is present only if this replica fetches them.
    const isMissing = item.kind === 'forward' && item.reason === 'missing_state' && missed !== undefined
    if (storeView.hasPartialState) metrics.countLookup(isMissing || hasFetched ? 'miss' : 'hit')

    // Mark the response as having used a node if there is no complete replica to fetch from, because the
    // missed keys may then be fetched from a node in the background.
    const usesNode = isMissing && !sharedStatus.hasStatePeer()
    return this.#responses.setWithinLimit(at, usesNode ? { ...item, usedClient: true } : item, call, refusal)
  }

  /** Yields to the event loop. After its first time slice, a batch releases its view and needs a permit. */
  async #yieldAndResume(next: number): Promise<BatchOutcome> {
    const { clock, isLowOnMemory } = this.#deps
    if (isLowOnMemory?.() === true) return BUSY

    if (!this.#permits.hasLong) {
      this.#context.unbind()
      if (!(await this.#permits.acquireLong(this.#responses.length))) return LATE
    }

    await clock.sleep(0)
    return this.#resume(next)
  }

  /** Continues after a pause, if the store can still serve the head. */
  #resume(next: number): BatchOutcome | Promise<BatchOutcome> {
    const context = this.#context
    this.#request.signal.throwIfAborted()

    this.#sliceEndsMs = context.tick() + SLICE_MS_MAX
    // Lift the limit on the length of a slice's responses, because only a few batches hold the permit at once.
    if (this.#permits.hasLong) this.#sliceEndsLength = Number.POSITIVE_INFINITY

    if (context.needsView() && !context.rebind(this.#body)) return NOT_HELD
    return this.#runFrom(next)
  }

  /** Releases what the batch needs only while it reads on this thread. */
  #leaveThread(): void {
    this.#context.unbind()
    this.#permits.releaseLong()
    this.#sliceEndsLength = FIRST_SLICE_LENGTH_MAX
  }

  /**
   * Releases the view before a wait, and normally the permit for long batches too. While the waiting batches hold too many
   * results, the batch keeps its permit as backpressure, so that no further long batch starts and adds to them.
   */
  #releaseForWait(): void {
    if (this.#deps.long.waitingLength > WAITING_LENGTH_MAX) this.#context.unbind()
    else this.#leaveThread()
  }

  /**
   * Tries the calls from index `first` on and drops their results, only to start loading the pages that they
   * miss.
   */
  #lookAhead(first: number): Trials {
    const { items } = this.#body
    const ahead = new Trials(this.#request.callerKey)
    const tries = (this.#tries ??= new Uint8Array(items.length))

    for (let i = first; i < items.length; i++) {
      if (ahead.totalMisses >= MISSES_MAX || ahead.spentMs >= LOOK_AHEAD.msMax) break
      const item = items[i] as Calls['items'][number]
      if (item.kind === 'rejected' || tries[i] === LOOK_AHEAD.triesMax) continue

      ahead.misses = 0
      const outcome = this.#run(item.call, this.#runModeOf(item.call), ahead)
      if (outcome instanceof SlicedCall) this.#deps.sliced.cancel(outcome)
      else if ('free' in outcome) outcome.free()

      // If the call has missed nothing, do not try it again.
      tries[i] = ahead.misses === 0 ? LOOK_AHEAD.triesMax : (tries[i] as number) + 1
    }
    return ahead
  }

  /** Discards trials, and waits for the pages that they have missed, but not beyond the request's deadline. */
  async #waitForDisk(...all: readonly Trials[]): Promise<void> {
    const { clock, long } = this.#deps
    const { signal, untilMs = Number.POSITIVE_INFINITY } = this.#request
    const { pageCache } = this.#context.storeView

    // Charge the caller for the discarded work.
    for (const trials of all) this.#unchargedMs += trials.next()
    if (this.#unchargedMs >= DISCARDED_MS_PER_UNIT)
      this.#request.onFetch?.(Math.floor(this.#unchargedMs / DISCARDED_MS_PER_UNIT))
    this.#unchargedMs %= DISCARDED_MS_PER_UNIT

    const cancel = (): void => all.forEach((trials) => pageCache.cancel(trials))
    const leftMs = Math.max(0, untilMs - this.#context.startMs)
    const timer = leftMs < Infinity ? clock.after(leftMs, cancel) : undefined
    signal.addEventListener('abort', cancel)
    if (signal.aborted) cancel()

    this.#releaseForWait()
    const heldLength = this.#responses.length
    long.waitingLength += heldLength
    for (const trials of all) await pageCache.loaded(trials)
    long.waitingLength -= heldLength

    signal.removeEventListener('abort', cancel)
    timer?.cancel()
    signal.throwIfAborted()
  }

  /** Waits for the suspended call to end, then continues with the call at index `next`. */
  async #waitForSuspended(next: number): Promise<BatchOutcome> {
    this.#leaveThread()
    return (await this.#finishSuspended()) ?? this.#resume(next)
  }

  /**
   * Waits for the suspended call, and repeats it for as long as it misses pages. Returns the batch's outcome
   * if the batch ends here.
   */
  async #finishSuspended(): Promise<BatchOutcome | undefined> {
    const context = this.#context
    const started = this.#suspended
    assert(started !== undefined, 'a batch waits only for a call that is suspended')

    let outcome: SlicedOutcome | SlicedCall = started.sliced
    while (outcome instanceof SlicedCall || outcome instanceof Trials) {
      if (outcome instanceof SlicedCall) {
        this.#suspended = { ...started, sliced: outcome }
        outcome = await outcome.ending().promise
        continue
      }

      await this.#waitForDisk(outcome)
      context.tick()
      if (!context.rebind(this.#body)) return NOT_HELD
      outcome = this.#run(started.call, this.#runModeOf(started.call), outcome)
      context.unbind()
    }

    this.#suspended = undefined
    this.#request.signal.throwIfAborted()
    context.tick()
    return this.#handleLocalOutcome(started, outcome)
  }

  /**
   * Returns whether a call that would be forwarded should go to the compute queue instead, which is the only
   * place where it can wait for missing state to be fetched. That requires a replica that lacks the full
   * state and fetches missing keys (`missed`). The call then waits if the gateway has asked for that
   * (`waitsForState`), or if it lacks a key and there is a complete replica to fetch from.
   */
  #waitsForState(call: Call, { reason }: ForwardItem): boolean {
    const { offload, sharedStatus } = this.#deps
    const canFetch =
      offload !== undefined && this.#context.missed !== undefined && this.#context.storeView.hasPartialState
    if (!canFetch) return false

    // `old_state` is included because a call is also forwarded with that reason if it lacks a storage slot of
    // an account whose storage a later block has cleared.
    const lacksKey = reason === 'missing_state' || reason === 'old_state'
    return call.waitsForState === true || (lacksKey && sharedStatus.hasStatePeer())
  }

  /**
   * Returns whether a call may be handed over, which requires that the gateway may have another
   * member to serve it. A gateway sends `trace_*` calls to this replica only if it has no alternative.
   */
  #mayHandOver({ method, waitsForState }: Call): boolean {
    return !this.#request.isOnlySource && !waitsForState && !method.startsWith('trace_')
  }

  /**
   * Returns whether a call that goes to a node for a missing key should first run on a compute thread, to
   * find its other missing keys. It should if it runs the EVM, and so may read many keys, and if a compute
   * thread is idle. The replica must also fetch missing keys (`missed`), and the head must still be
   * canonical, because compute threads cannot serve a side chain.
   */
  #maySearchKeys({ method }: Call, { reason }: ForwardItem): boolean {
    const { offload, sharedStatus } = this.#deps
    const isFetchable =
      reason === 'missing_state' && this.#context.missed !== undefined && !this.#context.storeView.isSideChain
    const readsManyKeys = methodOf(method)?.calls !== undefined
    return isFetchable && readsManyKeys && offload !== undefined && sharedStatus.hasIdleComputeThread()
  }

  /**
   * Returns the time for which the batch may still work on its missing state, instead of handing those calls
   * over. That is what remains of `FETCHING_MS_MAX` since its first miss, or 0 once it has handed over too
   * many calls.
   */
  #fetchingMsLeft(nowMs: number): number {
    if (this.#handedOver >= HANDED_OVER_MAX) return 0
    return Math.max(0, (this.#firstMissMs ?? nowMs) + FETCHING_MS_MAX - nowMs)
  }

  /** Notes that a call is to run on a compute thread. Its response is a timeout error until it has run there. */
  #markForOffload(at: number, call: HeavyCall, handOver?: ForwardItem): undefined {
    this.#toOffload.push({ at, call, handOver })
    this.#responses.reserve(at, failure(call, TIMED_OUT).item)
  }

  /**
   * Hands over every call in `#toOffload` that may be handed over, so that these calls do not wait for a compute
   * thread.
   */
  #handOverAll(): void {
    for (const entry of this.#toOffload.splice(0)) {
      if (entry.handOver === undefined) this.#toOffload.push(entry)
      else this.#setResponse(entry.at, entry.call, entry.handOver)
    }
  }

  /** Waits for the permit to use compute threads, then finishes the batch. */
  async #waitToOffload(): Promise<BatchOutcome> {
    this.#releaseForWait()
    const hasPermit = await this.#permits.acquireHeavy(this.#responses.length)
    return hasPermit ? this.#resume(this.#body.items.length) : LATE
  }

  /** Runs the offloaded calls sequentially, so that a batch occupies at most one slot in the queue. */
  async #runOffloaded(response: RpcResponse): Promise<BatchOutcome> {
    this.#leaveThread()

    while (this.#toOffload.length > 0 || this.#suspended !== undefined) {
      const next = this.#toOffload.shift()
      const ended = await (next === undefined ? this.#finishSuspended() : this.#offload(next))
      if (ended !== undefined) return ended
    }

    return { kind: 'responded', response }
  }

  /**
   * Runs one call on a compute thread. Returns the batch's outcome if the batch ends here.
   *
   * The call is not sent there if the request's deadline has passed, the responses are too large, or memory
   * is low. A call that may be handed over (`handOver`) has only a limited time, and is handed over if that
   * time is used up or the compute thread does not serve it.
   */
  async #offload(entry: Offloaded): Promise<BatchOutcome | undefined> {
    const { at, call, handOver } = entry
    const { offload, clock, sharedStatus, isLowOnMemory } = this.#deps
    const { signal, callerKey, untilMs = Number.POSITIVE_INFINITY } = this.#request
    const { head } = this.#context
    assert(offload !== undefined, 'calls are offloaded only if there is a compute worker')

    const startMs = clock.nowMs()
    const isKeySearch = call.hasMissed === true
    const fetchingMs = Math.min(this.#fetchingMsLeft(startMs), isKeySearch ? SEARCH_WAIT_MS_MAX : Infinity)
    if (handOver !== undefined && fetchingMs === 0) return this.#setResponse(at, call, handOver)
    if (startMs >= untilMs) return undefined // the call keeps its timeout error

    // Check the size and the memory before each call, because batches are interleaved on the compute workers,
    // and many of them accumulate results at once.
    const { length, isFull } = this.#responses
    if (isFull) return this.#responses.set(at, this.#responses.skip(call).item)
    if (length > FIRST_SLICE_LENGTH_MAX && isLowOnMemory?.() === true) return BUSY
    signal.throwIfAborted()

    const sent: HeavyCall = {
      ...call,
      // A batch response is sent in one piece, so its large results are not paged.
      ...(!this.#body.batch && { paging: {} }),
      ...(this.#mayHandOver(call) && { handOverAfterMs: fetchingMs }),
    }

    // Lower the count of idle compute threads, which all RPC threads share. Do so only now that the call is
    // certain to reach the compute queue, because only the queue raises the count again.
    sharedStatus.takeIdleComputeThread()
    const outcome = await offload(sent, head, {
      signal,
      callerKey,
      onFetch: (units) => this.#request.onFetch?.(units),
      timeoutMs: Math.min(untilMs - clock.nowMs(), handOver === undefined ? Infinity : fetchingMs),
      // A batch with a permit, or a scan that has paused, has done work already, so a full queue still takes it.
      isAdmitted: this.#permits.hasHeavy || call.resumed !== undefined,
    })
    signal.throwIfAborted()

    // The batch's time for fetching state (`FETCHING_MS_MAX`) begins with its first call that misses any.
    const hasMissedState = handOver !== undefined || 'fetches' in outcome
    if (hasMissedState) this.#firstMissMs ??= startMs

    if (handOver === undefined || isServed(outcome))
      return this.#handleComputeOutcome(entry, outcome, startMs)

    this.#handedOver++
    return this.#setResponse(at, call, handOver)
  }

  /**
   * Sets the response of a call that ran on a compute thread. Returns the batch's outcome instead if the
   * batch ends here: its head is gone, or the compute queue is full.
   */
  #handleComputeOutcome(
    entry: Offloaded,
    outcome: OffloadOutcome,
    startMs: number,
  ): BatchOutcome | undefined {
    const { at, call } = entry
    const { clock, metrics, sliced } = this.#deps

    if (outcome.kind === 'notHeld') return NOT_HELD
    if (outcome.kind === 'full') return BUSY
    if (outcome.kind !== 'responded') {
      const rejected = offloadError(call, outcome)
      metrics.count(call.method, 0, rejected.errorCode)
      return this.#responses.set(at, rejected.item)
    }

    if (outcome.isCached) metrics.count(call.method, (clock.nowMs() - startMs) / 1_000, undefined)
    if (outcome.slices !== undefined) sliced.record(shapeOf(call, this.#request.callerKey), outcome.slices)

    const { item } = outcome
    const isTooLarge = item.kind === 'responded' && errorCodeIn(item.json) === CODE.tooLarge
    this.#setResponse(at, call, item, {
      refusal: isTooLarge && STREAMED.test(call.method) ? item.json : undefined,
      hasFetched: outcome.fetches !== undefined,
    })

    if (outcome.next !== undefined) this.#responses.reserve(at, this.#paged(call, item, outcome.next))
    return undefined
  }

  /** Streams a paged result. Later pages need only the head, so they can outlive this execution. */
  #paged({ resumed: _, ...call }: HeavyCall, item: ResponseItem, next: Cursor): ResponseItem {
    const { offload, clock } = this.#deps
    assert(
      offload !== undefined && item.kind === 'encoded',
      'pages come from a compute worker as encoded bytes',
    )

    const { head } = this.#context
    const { callerKey } = this.#request
    const more = (from: Cursor, signal: AbortSignal) =>
      offload({ ...call, paging: { from } }, head, { signal, callerKey, isAdmitted: true })
    const stream = streamPages({ parts: item.parts, next }, more, clock)
    return { kind: 'streamed', stream, ...(item.usedClient && { usedClient: true }) }
  }
}

/**
 * Returns false if a compute thread could not serve a call, because it lacked state, timed out, failed or had
 * a full queue. `notHeld` and `tooLow` count as served, because handing the call over would not help.
 */
function isServed(outcome: OffloadOutcome): boolean {
  if (outcome.kind !== 'responded') return outcome.kind === 'notHeld' || outcome.kind === 'tooLow'

  const { item } = outcome
  if (item.kind === 'forward') return item.reason !== 'missing_state' && item.reason !== 'node_lost'
  return item.kind !== 'responded' || errorCodeIn(item.json) !== CODE.timeout
}

/** Returns the error response for an offloaded call that has produced no response. */
function offloadError(
  call: Call,
  outcome: Extract<OffloadOutcome, { kind: 'tooLow' | 'late' | 'failed' }>,
): CallResponse {
  switch (outcome.kind) {
    case 'tooLow':
      return retryLater(call, notYetServed(outcome.number))
    case 'late':
      return failure(call, TIMED_OUT)
    case 'failed':
      return failure(call, FAILED)
  }
}

/**
 * Returns the reason to retry a call whose block a master has announced, but this replica does not serve yet.
 */
function notYetServed(number: number): Retry {
  return { cause: 'early', block: number, error: retryError('block_not_applied', `block ${number}`) }
}
