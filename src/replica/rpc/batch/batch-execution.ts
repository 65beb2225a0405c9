/**
 * Executes a JSON-RPC batch, or a single call, at one head: every call reads the same block (P8 in
 * docs/internals/promises.md).
 *
 * A long batch yields between calls, and replaces its store view with a fresh one at the same head before
 * it gets too old. If the store can no longer serve that head, the outcome is `notHeld`.
 *
 * Only a few long batches run at once, and the others wait. Otherwise each would advance a little while holding
 * its partial results, and none would finish. A batch keeps its results while it waits, so no call runs twice.
 *
 * A call runs at once, in time slices (compute/sliced-calls.ts) or on a compute thread. A batch has at most one
 * call in each of the last two places at a time.
 *
 * Calls on this thread are trials (base/io/storage/page-cache.ts). While one waits for the disk, the calls after it are tried too,
 * so that their reads overlap. Those results are dropped, which keeps the order in which size limits apply.
 */
import { assert } from '#base/lib/assert.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { MISSES_MAX, Trials } from '#base/io/storage/page-cache.ts'
import { runTrial } from '#replica/rpc/call/trial.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ForwardItem, RpcResponse, ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { Body, BodyItem, Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, errorText, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { type CallResponse, failure, type Retry, retryLater, runCall } from '#replica/rpc/call/run-call.ts'
import {
  type RpcContext,
  canServeHead,
  BlockNotYetServed,
  DeadlineExceeded,
  HeadUnavailable,
  OffloadRequired,
} from '#replica/rpc/view/rpc-context.ts'
import { chainBeforeReorg } from '#replica/rpc/view/side-chain.ts'
import type { Offload } from '#replica/rpc/compute/offload.ts'
import type { HeavyCall, OffloadOutcome } from '#replica/rpc/compute/compute-messages.ts'
import { shapeOf } from '#replica/rpc/compute/call-history.ts'
import { JOB_BYTES_MIN } from '#replica/rpc/compute/compute-queue.ts'
import {
  SlicedCall,
  type SlicedCalls,
  type SlicedCallsDeps,
  type SlicedOutcome,
} from '#replica/rpc/compute/sliced-calls.ts'
import type { CallMetrics } from '#replica/rpc/call/call-metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { isResumable, type Methods } from '#replica/rpc/call/handler.ts'
import {
  replicaRpcLimits,
  CONTENDED_BATCH_CALLS_MAX,
  DISCARDED_MS_PER_UNIT,
  VIEW_MS_MAX,
} from '#replica/rpc/limits.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'
import { streamPages } from '#replica/rpc/compute/streamed-pages.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import type { SharedViews } from '#replica/rpc/view/shared-view.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { CurrentSettings } from '#replica/rpc/view/current-settings.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import { mayUseTraceCache, tracedBlocksOf } from '#replica/rpc/methods/traced-blocks.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'

/** A batch yields to the event loop after this time slice. */
const SLICE_MS_MAX = 20
/** Response length that a body may produce before it needs a permit for long-running bodies. */
const FIRST_SLICE_LENGTH_MAX = 256 * 1024
/** As in geth, the response that exceeds the batch's size limit is still sent, but only up to this total. */
const BUFFERED_BYTES_MAX = replicaRpcLimits.bufferedResponseBytesMax.value

const LONG_BATCHES_MAX = replicaRpcLimits.longBatchesMax.value

const FETCHING_MS_MAX = replicaRpcLimits.requestFetchTimeMaxMs.value
/** After so many, the other calls of a batch that miss state are handed over without a search for their keys. */
const HANDED_OVER_MAX = 64
/** How long a call that goes to a node waits for a compute thread to search for its other keys. */
const SEARCH_WAIT_MS_MAX = 50

const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }
/** The methods that refuse chain data in a batch which they would stream alone. */
const STREAMED = /^(eth_getLogs|debug_trace(Block|Transaction)|trace_(?!call))/
const WAITING_LENGTH_MAX = replicaRpcLimits.waitingBatchBytesMax.value
/** The first turn of a log search, after which a compute thread continues it. */
export const SCAN_TURN_MS = 4
/** Longest single pause that is treated as preemption and not charged to that turn. */
const PAUSE_MS_MAX = 20
/** The time for trying later calls during one wait for the disk, and how often each of them is tried. */
const LOOK_AHEAD = { msMax: 8, triesMax: 4 }
const FAILED: RpcError = { code: CODE.internal, message: 'internal error' }

export interface BatchDeps extends Pick<SlicedCallsDeps, 'nextTurn' | 'sliceMs'> {
  readonly store: Store
  readonly sharedStatus: SharedStatus
  readonly config: ChainConfig
  /** See `RpcContext`. */
  readonly missed?: RpcContext['missed']
  readonly evidence?: RpcContext['evidence']
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly served: (storeView: StoreView) => HeadContext
  /** Runs calls on compute threads. If absent, all calls run on this thread. */
  readonly offload?: Offload | undefined
  /** Overrides the handlers of the method table. */
  readonly methods?: Methods
  /** True under memory pressure. Batches that need more than one time slice then end as `busy`. */
  readonly isShort?: () => boolean
}

/**
 * Per-request options. The abort signal is expensive to create, so it is read only if the batch outlasts one
 * time slice.
 */
export interface RequestContext {
  /** Set by a gateway: serve the request at exactly this head. */
  readonly head?: HeadContext
  /** From the X-Min-Block header: serve the request at this block number or above. */
  readonly minBlock?: number
  readonly callerKey?: CallerKey
  readonly signal: AbortSignal
  /** The request's deadline, on this thread's clock. Without one, it waits in queues until it is aborted. */
  readonly untilMs?: number | undefined
  /**
   * Takes over the permit of a completed long batch, and releases it once the response is sent. This
   * is backpressure: without it, responses that are produced faster than they are read would pile up. By
   * default the permit is released as soon as the response is ready.
   */
  readonly holdPermit?: (leave: () => void) => void
  /** Reports the cost of a call to a node or of discarded trials, as it arises. */
  onFetch?(units: number): void
}

export type BatchOutcome =
  | { readonly kind: 'responded'; readonly response: RpcResponse }
  /** This block was announced, or requested as the minimum, but is not served yet. */
  | { readonly kind: 'tooLow'; readonly number: number }
  /** The head is not, or no longer, on this store's canonical chain. */
  | { readonly kind: 'notHeld' }
  /** The store is in the middle of a reorg that spans several database transactions. */
  | { readonly kind: 'switching' }
  /** The compute queue is full or memory is low. The batch should be run again shortly. */
  | { readonly kind: 'busy' }
  /** The deadline passed while the batch waited for a permit. */
  | { readonly kind: 'late' }

/** What is known of a call that ran on a compute thread. */
interface Computed {
  /** Its error, if its result is too large for a batch but could be streamed alone. */
  readonly refusal?: string | undefined
  /** True if it has waited for state, from a complete replica or from a node. */
  readonly hasFetched?: boolean
}

export type Calls = Extract<Body, { kind: 'calls' }>

export interface ExecutionDeps extends BatchDeps {
  readonly views: SharedViews
  readonly methods: Methods
  readonly metrics: CallMetrics
  readonly cacheAt: (storeView: StoreView) => ResultCache
  readonly revisionOf: RevisionOf
  readonly currentSettings: CurrentSettings
  readonly options: RpcContext['options']
  readonly sliced: SlicedCalls
  /** The bytes that scans hold between their first turn and their end. */
  readonly pausedScans: Semaphore
  /** Permits to run for more than one time slice. */
  readonly longPermits: Semaphore
  /** Permits for a batch of several calls to use the compute threads. */
  readonly heavyPermits: Semaphore
  /**
   * The batches that have outlasted a time slice. Those that wait without having had one do not count. Otherwise,
   * after one pause of the thread, they would keep each other waiting for as long as new ones arrive.
   * `waitingLength` is the length of the results that batches hold while they wait for a permit or the disk.
   */
  readonly long: { count: number; waitingLength: number }
}

interface Offloaded {
  readonly at: number
  readonly call: HeavyCall
  /** Present if the call has missed state, and this item would hand it over to the gateway. */
  readonly handOver?: ForwardItem | undefined
}

/** The execution state of one batch. It is also the context that its method handlers receive. */
export class BatchExecution implements RpcContext {
  storeView: StoreView
  readonly head: HeadContext
  readonly config: ChainConfig
  readonly settings: RpcContext['settings']
  readonly clientTip: RpcContext['clientTip']
  readonly gasMax: bigint
  readonly options: RpcContext['options']
  readonly offloadNow: RpcContext['offloadNow']
  readonly turn: RpcContext['turn']
  readonly missed: RpcContext['missed']
  readonly callerKey: CallerKey
  readonly #deps: ExecutionDeps
  readonly #request: RequestContext
  readonly #mayWait: boolean
  readonly #items: ResponseItem[] = []
  /** Functions that release the bytes borrowed for the items. */
  #releasers: (() => void)[] = []
  /** Calls to offload, each with the index of its response. */
  readonly #heavy: Offloaded[] = []
  /** The calls that have missed state and were handed over, and the time of the first miss. */
  #handedOver = 0
  #firstMissMs: number | undefined
  #suspended: { readonly at: number; readonly sliced: SlicedCall; readonly startMs: number } | undefined
  /** The next call, if it has already waited for the disk. */
  #repeated: { readonly trials: Trials; readonly startMs: number } | undefined
  /** How often each call has been tried ahead of its turn. */
  #tries: Uint8Array | undefined
  #unpaidMs = 0
  #pausedBytes = 0
  #checkedMs = 0
  /** The longest time between two checks of the running scan's turn. */
  #longestStepMs = 0
  #length = 0
  #turnEndsLength = FIRST_SLICE_LENGTH_MAX
  #isBound = true
  #hasPermit = false
  #hasHeavyPermit = false
  #isLong = false
  #isBatch = false
  #calls: Calls['items'] = []
  /** While a call runs, the time at which it started. */
  #nowMs: number
  #sliceEndsMs: number
  #viewEndsMs: number

  constructor(
    storeView: StoreView,
    head: HeadContext,
    deps: ExecutionDeps,
    request: RequestContext,
    mayWait: boolean,
  ) {
    this.storeView = storeView
    this.head = head
    this.config = deps.config
    const { settings, clientTip, gasMax } = deps.currentSettings()
    this.settings = settings
    this.clientTip = clientTip
    this.gasMax = gasMax
    this.options = deps.options
    this.offloadNow = deps.offload && throwOffloadRequired
    this.turn = deps.offload && { resumed: undefined, isOver: () => this.#isTurnOver() }
    this.missed = deps.missed
    this.callerKey = request.callerKey
    this.#deps = deps
    this.#request = request
    this.#mayWait = mayWait
    this.#nowMs = deps.clock.nowMs()
    this.#sliceEndsMs = this.#nowMs + SLICE_MS_MAX
    this.#viewEndsMs = this.#nowMs + VIEW_MS_MAX
  }

  get evidence(): RpcContext['evidence'] {
    return this.#deps.evidence
  }

  get cache(): ResultCache {
    return this.#deps.cacheAt(this.storeView)
  }

  get isHeadStale(): boolean {
    return this.#deps.sharedStatus.conditions().includes('head/stale')
  }

  get announcedNumber(): number {
    return this.#deps.sharedStatus.announcedNumber()
  }

  readonly nowMs = (): number => this.#deps.clock.nowMs()

  readonly pace: RpcContext['pace'] = (next) => {
    if (next === 'long') this.offloadNow?.()
    // With compute threads only bounded work runs here, which can be late only if the process was paused.
    if (this.offloadNow === undefined && this.nowMs() > this.#nowMs + this.options.callTimeMaxMs)
      throw new DeadlineExceeded()
  }

  /** Leaves out the longest step. Otherwise short scans would change threads just when the CPUs are busy. */
  #isTurnOver(): boolean {
    const nowMs = this.nowMs()
    this.#longestStepMs = Math.max(this.#longestStepMs, Math.min(nowMs - this.#checkedMs, PAUSE_MS_MAX))
    this.#checkedMs = nowMs
    return nowMs - this.#longestStepMs > this.#nowMs + SCAN_TURN_MS
  }

  start(body: Calls): BatchOutcome | Promise<BatchOutcome> {
    this.#isBatch = body.batch
    this.#calls = body.items
    const { head, minBlock = 0 } = this.#request
    if (head !== undefined && !this.#findHead()) return NOT_HELD
    if (this.storeView.catchingUpTo !== undefined) return SWITCHING
    if (this.head.head.number < minBlock) return { kind: 'tooLow', number: minBlock }
    // If every batch of a burst got a first time slice, this thread would miss its heartbeats.
    const { count, waitingLength } = this.#deps.long
    const waits =
      (body.items.length > CONTENDED_BATCH_CALLS_MAX && count >= LONG_BATCHES_MAX) ||
      (body.items.length > 1 && waitingLength > WAITING_LENGTH_MAX)
    return waits ? this.#yieldAndResume(0, body) : this.#runFrom(0, body)
  }

  release(): void {
    this.#leaveThread()
    if (this.#hasHeavyPermit) this.#deps.heavyPermits.release(this.#request.callerKey)
    this.#hasHeavyPermit = false
    if (this.#pausedBytes > 0) this.#deps.pausedScans.release(this.#request.callerKey, this.#pausedBytes)
    this.#pausedBytes = 0
    if (this.#suspended !== undefined) this.#deps.sliced.cancel(this.#suspended.sliced)
  }

  /** Releases what the batch needs only while it reads on this thread. */
  #leaveThread(): void {
    this.#unbind()
    if (this.#hasPermit) this.#deps.longPermits.release()
    if (this.#isLong) this.#deps.long.count--
    this.#hasPermit = false
    this.#isLong = false
    this.#turnEndsLength = FIRST_SLICE_LENGTH_MAX
  }

  /** Backpressure: while waiting batches hold too much, a long one keeps its permit, so that no others join them. */
  #stepAside(): void {
    if (this.#deps.long.waitingLength > WAITING_LENGTH_MAX) this.#unbind()
    else this.#leaveThread()
  }

  #unbind(): void {
    if (this.#isBound) this.storeView.release()
    this.#isBound = false
  }

  transferPermit(): void {
    const { holdPermit } = this.#request
    if (!this.#hasPermit || holdPermit === undefined) return
    this.#hasPermit = false
    holdPermit.call(this.#request, () => this.#deps.longPermits.release())
  }

  #runFrom(first: number, body: Calls): BatchOutcome | Promise<BatchOutcome> {
    const { items } = body
    for (let i = first; i < items.length; i++) {
      if (this.#nowMs >= this.#sliceEndsMs || this.#length >= this.#turnEndsLength) {
        if (!this.#isLong) this.#deps.long.count++
        this.#isLong = true
        return this.#yieldAndResume(i, body)
      }
      const item = items[i] as BodyItem
      if (item.kind === 'rejected') {
        this.#set(this.#items.length, { kind: 'responded', json: item.json })
        continue
      }
      const { call } = item
      const place = this.#placeOf(call)
      if (place === 'slices' && this.#suspended !== undefined) return this.#waitForSuspended(i, body)
      const at = this.#items.length
      const { trials = new Trials(this.callerKey), startMs = this.#nowMs } = this.#repeated ?? {}
      const outcome = this.#run(call, place, trials)
      this.#nowMs = this.nowMs()
      this.#repeated = outcome === trials ? { trials, startMs } : undefined
      if (outcome instanceof Trials)
        return this.#waitForDisk(trials, this.#lookAhead(i + 1, body)).then(() => this.#resume(i, body))
      if (outcome instanceof SlicedCall) {
        this.#suspended = { at, sliced: outcome, startMs }
        this.#items.push(PENDING)
        continue
      }
      const ended = this.#take({ at, call, startMs }, outcome)
      if (ended !== undefined) return ended
    }
    if (this.#heavy.length === 0 && this.#suspended !== undefined)
      return this.#waitForSuspended(items.length, body)
    if (this.#heavy.length > 0 && items.length > 1) {
      this.#hasHeavyPermit ||= this.#deps.heavyPermits.tryAcquire(this.#request.callerKey)
      if (!this.#hasHeavyPermit) this.#handOverAll()
      if (!this.#hasHeavyPermit && this.#heavy.length > 0) return this.#waitToOffload(body)
      if (this.#heavy.length === 0) return this.#runFrom(items.length, body)
    }
    const block = this.head.head
    const verifiedNumber = Math.min(this.storeView.heads.verified.number, block.number)
    const response = { batch: body.batch, items: this.#items, block, verifiedNumber }
    if (this.#releasers.length > 0) Object.assign(response, this.#takeReleasers())
    return this.#heavy.length === 0 ? { kind: 'responded', response } : this.#runOffloaded(response)
  }

  #takeReleasers(): Pick<RpcResponse, 'free'> {
    const lent = this.#releasers
    this.#releasers = []
    return { free: lent.length === 1 ? (lent[0] as () => void) : () => lent.forEach((free) => free()) }
  }

  #placeOf(call: Call): Place {
    const { offload, methods, sliced, pausedScans } = this.#deps
    const { callerKey } = this.#request
    const method = methods.get(call.method)
    if (method !== undefined && isResumable(method.handler)) {
      // A batch uses one compute thread at a time, so another idle one is of no use to it.
      const mayUseIdleThread = this.#heavy.length === 0
      return offload !== undefined && sliced.shouldOffload(call, { callerKey, mayUseIdleThread })
        ? 'compute'
        : 'slices'
    }
    const isHeavy =
      method?.costClass === 'compute' ||
      (call.method === 'eth_getLogs' && !pausedScans.isAvailable(callerKey, JOB_BYTES_MIN))
    return offload !== undefined && isHeavy ? 'compute' : 'here'
  }

  #run(call: Call, place: Place, given: Trials): SlicedOutcome | SlicedCall {
    const { sliced, methods, log, offload, metrics, revisionOf } = this.#deps
    const { untilMs = Number.POSITIVE_INFINITY } = this.#request
    if (place === 'compute' && !mayUseTraceCache(call, this)) return OFFLOAD
    if (this.#length > this.settings.batchResponseBytesMax) return failure(call, TOO_LARGE)
    if (this.#nowMs >= untilMs) return failure(call, TIMED_OUT)
    const isExhausted = given.discarded > 0 && !this.storeView.pageCache.isWorthRepeating(given)
    if (given.discarded > 0) metrics.countTrial(isExhausted ? 'blocking' : 'trial')
    // Compute threads do not serve a head that a reorg has removed.
    if (isExhausted && offload !== undefined && !this.storeView.isSideChain) return OFFLOAD
    const trials = isExhausted ? undefined : given
    if (place === 'slices') return sliced.start(call, this, { request: this.#request, trials })
    if (place === 'compute')
      return runTrial(trials, this, () => {
        const traces = tracedBlocksOf(call, this, revisionOf(this.storeView))
        return traces ? Object.assign(new OffloadRequired(), { traces }) : OFFLOAD
      })
    this.#checkedMs = this.#nowMs
    this.#longestStepMs = 0
    return runTrial(trials, this, () => runCall(call, this, methods, log))
  }

  /** Starts the cold reads of the calls from `first` on. */
  #lookAhead(first: number, { items }: Calls): Trials {
    const ahead = new Trials(this.callerKey)
    const tries = (this.#tries ??= new Uint8Array(items.length))
    for (let i = first; i < items.length; i++) {
      if (ahead.totalMisses >= MISSES_MAX || ahead.spentMs >= LOOK_AHEAD.msMax) break
      const item = items[i] as BodyItem
      if (item.kind === 'rejected' || tries[i] === LOOK_AHEAD.triesMax) continue
      ahead.misses = 0
      const outcome = this.#run(item.call, this.#placeOf(item.call), ahead)
      if (outcome instanceof SlicedCall) this.#deps.sliced.cancel(outcome)
      else if ('free' in outcome) outcome.free()
      tries[i] = ahead.misses === 0 ? LOOK_AHEAD.triesMax : (tries[i] as number) + 1
    }
    return ahead
  }

  /** Discards trials, and waits for the pages that they have missed, but not beyond the request's deadline. */
  async #waitForDisk(...all: readonly Trials[]): Promise<void> {
    const { pageCache } = this.storeView
    const { signal, untilMs = Number.POSITIVE_INFINITY } = this.#request
    for (const trials of all) this.#unpaidMs += trials.next()
    if (this.#unpaidMs >= DISCARDED_MS_PER_UNIT)
      this.#request.onFetch?.(Math.floor(this.#unpaidMs / DISCARDED_MS_PER_UNIT))
    this.#unpaidMs %= DISCARDED_MS_PER_UNIT
    const { clock, long } = this.#deps
    const cancel = (): void => all.forEach((trials) => pageCache.cancel(trials))
    const timer = untilMs < Infinity ? clock.after(Math.max(0, untilMs - this.#nowMs), cancel) : undefined
    signal.addEventListener('abort', cancel)
    if (signal.aborted) cancel()
    this.#stepAside()
    long.waitingLength += this.#length
    for (const trials of all) await pageCache.loaded(trials)
    long.waitingLength -= this.#length
    signal.removeEventListener('abort', cancel)
    timer?.cancel()
    signal.throwIfAborted()
  }

  /** Takes the outcome of a call that ran on this thread. Returns the batch's outcome if the batch ends here. */
  #take(
    { at, call, startMs }: { readonly at: number; readonly call: Call; readonly startMs: number },
    outcome: Exclude<SlicedOutcome, Trials>,
  ): BatchOutcome | undefined {
    const { metrics, pausedScans } = this.#deps
    if (outcome instanceof HeadUnavailable) return NOT_HELD
    if (outcome instanceof OffloadRequired)
      return this.#markForOffload(at, { ...call, traces: outcome.traces })
    if (outcome instanceof BlockNotYetServed) {
      if (this.#mayWait) return { kind: 'tooLow', number: outcome.number }
      return this.#set(at, retryLater(call, notYetServed(outcome.number)).item)
    }
    if (outcome.progress !== undefined) {
      const bytes = Math.max(JOB_BYTES_MIN, outcome.progressBytes ?? 0)
      pausedScans.forceAcquire(this.#request.callerKey, bytes)
      this.#pausedBytes += bytes
      return this.#markForOffload(at, { ...call, resumed: outcome.progress })
    }
    if (outcome.item.kind === 'forward' && this.#waitsForState(call, outcome.item))
      return this.#markForOffload(at, call, this.#mayHandOver(call) ? outcome.item : undefined)
    if (outcome.item.kind === 'forward' && this.#maySearchKeys(call, outcome.item))
      return this.#markForOffload(at, { ...call, hasMissed: true }, outcome.item)
    metrics.count(call.method, (this.#nowMs - startMs) / 1_000, outcome.errorCode)
    if (outcome.free !== undefined) this.#releasers.push(outcome.free)
    return this.#setResponse(at, call, outcome.item)
  }

  /** Returns whether a call should go to the compute queue instead of being forwarded. Only there can it wait for state. */
  #waitsForState(call: Call, { reason }: ForwardItem): boolean {
    const { offload, sharedStatus } = this.#deps
    if (offload === undefined || this.missed === undefined || !this.storeView.hasPartialState) return false
    // Storage that a later block has cleared counts as old state.
    const lacksKey = reason === 'missing_state' || reason === 'old_state'
    return call.waitsForState === true || (lacksKey && sharedStatus.hasStatePeer())
  }

  /** Returns whether a gateway has sent the call, and may have others to serve it. It sends `trace_*` only if it has none. */
  #mayHandOver({ method, waitsForState }: Call): boolean {
    return this.#request.head !== undefined && !waitsForState && !method.startsWith('trace_')
  }

  /** Returns whether a compute thread can find the other keys of a call that goes to a node, without delaying it much. */
  #maySearchKeys({ method }: Call, { reason }: ForwardItem): boolean {
    const { offload, sharedStatus } = this.#deps
    const isFetchable = reason === 'missing_state' && this.missed !== undefined && !this.storeView.isSideChain
    const readsManyKeys = methodOf(method)?.calls !== undefined
    return isFetchable && readsManyKeys && offload !== undefined && sharedStatus.hasIdleComputeThread()
  }

  /** Returns the time for which the batch may still work on its missing state, instead of handing those calls over. */
  #fetchingMsLeft(nowMs: number): number {
    if (this.#handedOver >= HANDED_OVER_MAX) return 0
    return Math.max(0, (this.#firstMissMs ?? nowMs) + FETCHING_MS_MAX - nowMs)
  }

  /** Leaves a response that a batch cannot hold to the gateway, which repeats its call alone and streams it. */
  #setResponse(
    at: number,
    call: Call,
    item: ResponseItem,
    { refusal, hasFetched }: Computed = {},
  ): undefined {
    const before = this.#length
    // Without a complete replica to ask, the keys that the call has missed may be on their way from a node.
    const isMissing = item.kind === 'forward' && item.reason === 'missing_state' && this.missed !== undefined
    this.#set(at, isMissing && !this.#deps.sharedStatus.hasStatePeer() ? { ...item, usedClient: true } : item)
    if (this.storeView.hasPartialState)
      this.#deps.metrics.countLookup(isMissing || hasFetched ? 'miss' : 'hit')
    if (!this.#isBatch || before > BUFFERED_BYTES_MAX || (this.#length <= BUFFERED_BYTES_MAX && !refusal))
      return
    const otherwise = refusal ?? errorText(call.idText, TOO_LARGE)
    this.#items[at] = { kind: 'forward', reason: 'batch_size', blocks: [], otherwise }
    this.#length = Math.max(this.#length, BUFFERED_BYTES_MAX + 1) // as in geth, the remaining calls fail
  }

  #markForOffload(at: number, call: HeavyCall, handOver?: ForwardItem): undefined {
    this.#heavy.push({ at, call, handOver })
    this.#items[at] = failure(call, TIMED_OUT).item
  }

  /** Hands over the calls that can do without a compute thread, instead of waiting for one. */
  #handOverAll(): void {
    for (const entry of this.#heavy.splice(0)) {
      if (entry.handOver === undefined) this.#heavy.push(entry)
      else this.#setResponse(entry.at, entry.call, entry.handOver)
    }
  }

  async #waitForSuspended(next: number, body: Calls): Promise<BatchOutcome> {
    this.#leaveThread()
    return (await this.#takeSuspended()) ?? this.#resume(next, body)
  }

  async #takeSuspended(): Promise<BatchOutcome | undefined> {
    assert(this.#suspended !== undefined, 'a batch waits only for a call that is suspended')
    const { at, sliced, startMs } = this.#suspended
    let outcome: SlicedOutcome | SlicedCall = sliced
    while (outcome instanceof SlicedCall || outcome instanceof Trials)
      if (outcome instanceof SlicedCall) {
        this.#suspended = { at, sliced: outcome, startMs }
        outcome = await outcome.ending().promise
      } else {
        await this.#waitForDisk(outcome)
        this.#nowMs = this.nowMs()
        if (!this.#rebind()) return NOT_HELD
        outcome = this.#run(sliced.call, this.#placeOf(sliced.call), outcome)
        this.#unbind()
      }
    this.#suspended = undefined
    this.#request.signal.throwIfAborted()
    this.#nowMs = this.nowMs()
    return this.#take({ at, call: sliced.call, startMs }, outcome)
  }

  async #waitToOffload(body: Calls): Promise<BatchOutcome> {
    this.#stepAside()
    this.#hasHeavyPermit = await this.#wait(this.#deps.heavyPermits)
    return this.#hasHeavyPermit ? this.#resume(body.items.length, body) : LATE
  }

  /** Runs the offloaded calls sequentially, so that a batch occupies at most one slot in the queue. */
  async #runOffloaded(response: RpcResponse): Promise<BatchOutcome> {
    this.#leaveThread()
    while (this.#heavy.length > 0 || this.#suspended !== undefined) {
      const next = this.#heavy.shift()
      const ended = await (next === undefined ? this.#takeSuspended() : this.#offload(next))
      if (ended !== undefined) return ended
    }
    return { kind: 'responded', response }
  }

  /** Runs one call on a compute thread. Returns the batch's outcome if the batch ends here. */
  async #offload({ at, call, handOver }: Offloaded): Promise<BatchOutcome | undefined> {
    const { offload, clock, metrics, sliced, sharedStatus, isShort } = this.#deps
    assert(offload !== undefined, 'calls are offloaded only if there is a compute worker')
    const { signal, callerKey, untilMs = Number.POSITIVE_INFINITY } = this.#request
    const startMs = clock.nowMs()
    const fetchingMs = Math.min(this.#fetchingMsLeft(startMs), call.hasMissed ? SEARCH_WAIT_MS_MAX : Infinity)
    if (handOver !== undefined && fetchingMs === 0) return this.#setResponse(at, call, handOver)
    if (startMs >= untilMs) return undefined // the call keeps its timeout error
    if (this.#length > this.settings.batchResponseBytesMax)
      return this.#set(at, failure(call, TOO_LARGE).item)
    // Batches are interleaved on the compute workers, so their results accumulate concurrently.
    if (this.#length > FIRST_SLICE_LENGTH_MAX && isShort?.() === true) return BUSY
    signal.throwIfAborted()

    const sent: HeavyCall = {
      ...call,
      // A batch response is sent in one piece, so its large results are not paged.
      ...(!this.#isBatch && { paging: {} }),
      ...(this.#mayHandOver(call) && { handOverAfterMs: fetchingMs }),
    }

    sharedStatus.takeIdleComputeThread() // only a call that reaches the queue makes it count again
    const outcome = await offload(sent, this.head, {
      signal,
      callerKey,
      onFetch: (units) => this.#request.onFetch?.(units),
      timeoutMs: Math.min(untilMs - clock.nowMs(), handOver === undefined ? Infinity : fetchingMs),
      isAdmitted: this.#hasHeavyPermit || call.resumed !== undefined,
    })
    signal.throwIfAborted()

    if (handOver !== undefined || 'fetches' in outcome) this.#firstMissMs ??= startMs
    if (handOver !== undefined && !isServed(outcome)) {
      this.#handedOver++
      return this.#setResponse(at, call, handOver)
    }

    if (outcome.kind === 'notHeld') return NOT_HELD
    if (outcome.kind === 'tooLow' && this.#mayWait) return outcome
    if (outcome.kind === 'full') return BUSY
    if (outcome.kind !== 'responded') {
      const rejected = offloadError(call, outcome)
      metrics.count(call.method, 0, rejected.errorCode)
      return this.#set(at, rejected.item)
    }
    if (outcome.isCached) metrics.count(call.method, (clock.nowMs() - startMs) / 1_000, undefined)
    if (outcome.slices !== undefined) sliced.record(shapeOf(call, callerKey), outcome.slices)
    const { item } = outcome
    const isRefused = item.kind === 'responded' && errorCodeIn(item.json) === CODE.tooLarge
    this.#setResponse(at, call, item, {
      refusal: isRefused && STREAMED.test(call.method) ? item.json : undefined,
      hasFetched: outcome.fetches !== undefined,
    })
    if (outcome.next !== undefined) this.#items[at] = this.#paged(call, outcome.item, outcome.next)
    return undefined
  }

  /** Streams a paged result. Later pages need only the head, so they can outlive this execution. */
  #paged({ resumed: _, ...call }: HeavyCall, item: ResponseItem, next: Cursor): ResponseItem {
    const { offload, clock } = this.#deps
    assert(
      offload !== undefined && item.kind === 'encoded',
      'pages come from a compute worker as encoded bytes',
    )
    const { head } = this
    const { callerKey } = this.#request
    const more = (from: Cursor, signal: AbortSignal) =>
      offload({ ...call, paging: { from } }, head, { signal, callerKey, isAdmitted: true })
    const stream = streamPages({ parts: item.parts, next }, more, clock)
    return { kind: 'streamed', stream, ...(item.usedClient && { usedClient: true }) }
  }

  #set(at: number, item: ResponseItem): undefined {
    this.#items[at] = item
    if ('json' in item) this.#length += item.json.length
    else if (item.kind === 'encoded') for (const { length } of item.parts) this.#length += length
  }

  /** Yields to the event loop. After its first time slice, a batch releases its view and needs a permit. */
  async #yieldAndResume(next: number, body: Calls): Promise<BatchOutcome> {
    const { clock, longPermits, isShort } = this.#deps
    if (isShort?.() === true) return BUSY
    if (!this.#hasPermit) {
      this.#unbind()
      this.#hasPermit = await this.#wait(longPermits)
      if (!this.#hasPermit) return LATE
    }
    await clock.sleep(0)
    return this.#resume(next, body)
  }

  /** Continues after a pause, if the store can still serve the head. */
  #resume(next: number, body: Calls): BatchOutcome | Promise<BatchOutcome> {
    const { clock } = this.#deps
    this.#request.signal.throwIfAborted()
    this.#nowMs = clock.nowMs()
    this.#sliceEndsMs = this.#nowMs + SLICE_MS_MAX
    if (this.#hasPermit) this.#turnEndsLength = Number.POSITIVE_INFINITY // few batches get this far
    if ((!this.#isBound || this.#nowMs >= this.#viewEndsMs) && !this.#rebind()) return NOT_HELD
    return this.#runFrom(next, body)
  }

  /** Waits for a permit, which does not use up the batch's own time limit. Returns false at the deadline. */
  async #wait(permits: Semaphore): Promise<boolean> {
    const { clock, long } = this.#deps
    const { callerKey, signal, untilMs } = this.#request
    const deadline = untilMs === undefined ? undefined : { clock, untilMs }
    long.waitingLength += this.#length
    const outcome = await permits.acquire({ caller: callerKey, signal, deadline })
    long.waitingLength -= this.#length
    if (outcome === 'aborted') signal.throwIfAborted()
    return outcome === 'acquired'
  }

  /** Takes a fresh view, and returns whether it can serve the head. */
  #rebind(): boolean {
    const old = this.#isBound ? this.storeView : undefined
    this.storeView = this.#deps.views.acquire()
    old?.release()
    this.#isBound = true
    this.#viewEndsMs = this.#nowMs + VIEW_MS_MAX
    return this.#findHead()
  }

  /** Returns whether the head can be served. If a reorg has removed a gateway's head, reads move to its branch. */
  #findHead(): boolean {
    if (canServeHead(this.storeView, this.head.head)) return true
    // Other namespaces read parts of the store that the view of a branch lacks.
    const isEth = this.#calls.every((item) => item.kind === 'rejected' || item.call.method.startsWith('eth_'))
    const before = isEth && this.#request.head && chainBeforeReorg(this.head.head, this.storeView, this.cache)
    if (before) this.storeView = before
    return Boolean(before)
  }
}

/** Returns false if a compute thread has not served a call, for lack of state, time or room. */
function isServed(outcome: OffloadOutcome): boolean {
  if (outcome.kind !== 'responded') return outcome.kind === 'notHeld' || outcome.kind === 'tooLow'

  const { item } = outcome
  if (item.kind === 'forward') return item.reason !== 'missing_state' && item.reason !== 'node_lost'
  return item.kind !== 'responded' || errorCodeIn(item.json) !== CODE.timeout
}

function throwOffloadRequired(): never {
  throw OFFLOAD
}

/** Where a call starts: on this thread to its end, on this thread in time slices, or on a compute thread. */
type Place = 'here' | 'slices' | 'compute'

/** Shared, because capturing a stack trace for each call is expensive. */
const OFFLOAD = new OffloadRequired()
const PENDING: ResponseItem = { kind: 'silent' }
const NOT_HELD: BatchOutcome = { kind: 'notHeld' }
const BUSY: BatchOutcome = { kind: 'busy' }
const LATE: BatchOutcome = { kind: 'late' }
const SWITCHING: BatchOutcome = { kind: 'switching' }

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

export function notYetServed(number: number): Retry {
  return { cause: 'early', block: number, error: retryError('block_not_applied', `block ${number}`) }
}
