/**
 * Executes a JSON-RPC batch, or a single call, at one head: every call reads the same block (P8 in
 * docs/promises.md).
 *
 * A long batch yields between calls, and replaces its store snapshot with a fresh one at the same head before
 * it gets too old. If the store can no longer serve that head, the outcome is `notHeld`.
 *
 * Only a few long batches run at once, and the others wait. Otherwise each would advance a little while holding
 * its partial results, and none would finish.
 */
import { assert } from '#lib/assert.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import type { Semaphore } from '#lib/semaphore.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { RpcResponse, ResponseItem } from '#rpc/response.ts'
import type { Body, BodyItem, Call } from '#rpc/envelope.ts'
import { CODE, type RpcError, TIMED_OUT } from '#rpc/errors.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import {
  type CallResponse,
  failure,
  type CallAttempt,
  retryLater,
  missingIndexError,
  runCall,
} from '#replica/rpc/call/run-call.ts'
import {
  type RpcContext,
  canServeHead,
  BlockNotYetServed,
  DeadlineExceeded,
  OffloadRequired,
} from '#replica/rpc/view/rpc-context.ts'
import type { Offload } from '#replica/rpc/compute/offload.ts'
import type { OffloadOutcome } from '#replica/rpc/compute/compute-messages.ts'
import type { CallMetrics } from '#replica/rpc/call/call-metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Methods } from '#replica/rpc/call/handler.ts'
import { replicaRpcLimits, CONTENDED_BATCH_CALLS_MAX, SNAPSHOT_MS_MAX } from '#replica/rpc/limits.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'
import { streamPages } from '#replica/rpc/compute/streamed-pages.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import type { SharedSnapshots } from '#replica/rpc/view/shared-snapshot.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import type { CurrentSettings } from '#replica/rpc/view/current-settings.ts'

/** A batch yields to the event loop after this time slice. */
const SLICE_MS_MAX = 20
/** Response length that a body may produce before it needs a permit for long-running bodies. */
const FIRST_SLICE_LENGTH_MAX = 256 * 1024
/** Time limit of a whole batch, as a multiple of the limit per call. The remaining calls are rejected. */
/** As in geth, the response that exceeds the batch's size limit is still sent, but only up to this total. */
const BUFFERED_BYTES_MAX = replicaRpcLimits.bufferedResponseBytesMax.value

const LONG_BATCHES_MAX = replicaRpcLimits.longBatchesMax.value

const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }
/** Results that a batch may keep while it waits for a permit. With more, it drops them and starts over. */
const WAITING_LENGTH_MAX = 16 * 1024
/** Time budget of a call on an RPC thread; a slower call is rerun on a compute thread. */
export const INLINE_CALL_MS_MAX = 3
/** Longest single pause that is treated as preemption and not charged to the call. */
export const PAUSE_MS_MAX = 20
const FAILED: RpcError = { code: CODE.internal, message: 'internal error' }

export interface BatchDeps {
  readonly store: Store
  readonly sharedStatus: SharedStatus
  readonly config: ChainConfig
  /** See `RpcContext`. */
  readonly missed?: RpcContext['missed']
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly served: (snapshot: Snapshot) => HeadContext
  /** Offloads calls that exceed their time on this thread. If absent, they run to completion here. */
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
  readonly client?: CallerKey
  readonly signal: AbortSignal
  /** The request's deadline, on this thread's clock. Without one, it waits in queues until it is aborted. */
  readonly untilMs?: number | undefined
  /**
   * Takes over the permit of a completed long batch, and releases it once the response is sent. This
   * is backpressure: without it, responses that are produced faster than they are read would pile up. By
   * default the permit is released as soon as the response is ready.
   */
  readonly holdPermit?: (leave: () => void) => void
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

export type Calls = Extract<Body, { kind: 'calls' }>

export interface ExecutionDeps extends BatchDeps {
  readonly snapshots: SharedSnapshots
  readonly methods: Methods
  readonly metrics: CallMetrics
  readonly cacheAt: (snapshot: Snapshot) => ResultCache
  readonly currentSettings: CurrentSettings
  readonly timeMaxMs: number
  /** Permits to run for more than one time slice. */
  readonly longPermits: Semaphore
  /** Permits for a batch of several calls to use the compute threads. */
  readonly heavyPermits: Semaphore
  /**
   * The batches that have outlasted a time slice. Those that wait without having had one do not count. Otherwise,
   * after one pause of the thread, they would keep each other waiting for as long as new ones arrive.
   */
  readonly long: { count: number }
}

/** The execution state of one batch. It is also the context that its method handlers receive. */
export class BatchExecution implements RpcContext {
  snapshot: Snapshot
  readonly head: HeadContext
  readonly config: ChainConfig
  readonly settings: RpcContext['settings']
  readonly clientTip: RpcContext['clientTip']
  readonly gasMax: bigint
  readonly timeMaxMs: number
  readonly offloadNow: RpcContext['offloadNow']
  readonly missed: RpcContext['missed']
  readonly #deps: ExecutionDeps
  readonly #request: RequestContext
  readonly #mayWait: boolean
  readonly #items: ResponseItem[] = []
  /** Functions that release the bytes borrowed for the items. */
  #releasers: (() => void)[] = []
  /** Calls to offload, each with the index of its response. */
  readonly #heavy: { readonly at: number; readonly call: Call }[] = []
  #length = 0
  #turnEndsLength = FIRST_SLICE_LENGTH_MAX
  #isBound = true
  #hasPermit = false
  #hasHeavyPermit = false
  #isLong = false
  #nowMs: number
  #callEndsMs = 0
  #offloadAtMs = 0
  #pacedMs = 0
  /** The longest time between two calls of `pace` in the running call. */
  #longestStepMs = 0
  #sliceEndsMs: number
  #snapshotEndsMs: number

  constructor(
    snapshot: Snapshot,
    head: HeadContext,
    deps: ExecutionDeps,
    request: RequestContext,
    mayWait: boolean,
  ) {
    this.snapshot = snapshot
    this.head = head
    this.config = deps.config
    const { settings, clientTip, gasMax } = deps.currentSettings()
    this.settings = settings
    this.clientTip = clientTip
    this.gasMax = gasMax
    this.timeMaxMs = deps.timeMaxMs
    this.offloadNow = deps.offload && throwOffloadRequired
    this.missed = deps.missed
    this.#deps = deps
    this.#request = request
    this.#mayWait = mayWait
    this.#nowMs = deps.clock.nowMs()
    this.#sliceEndsMs = this.#nowMs + SLICE_MS_MAX
    this.#snapshotEndsMs = this.#nowMs + SNAPSHOT_MS_MAX
  }

  get cache(): ResultCache {
    return this.#deps.cacheAt(this.snapshot)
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
    const nowMs = this.#deps.clock.nowMs()
    // Discount the longest step, since the thread may have been preempted. Otherwise light calls would be
    // offloaded and run twice just when the CPUs are busy.
    this.#longestStepMs = Math.max(this.#longestStepMs, Math.min(nowMs - this.#pacedMs, PAUSE_MS_MAX))
    this.#pacedMs = nowMs
    if (nowMs - this.#longestStepMs > this.#offloadAtMs) throw new OffloadRequired()
    // Second, so that a call that was interrupted by a pause of the process gets its time on a compute thread.
    if (nowMs > this.#callEndsMs) throw new DeadlineExceeded()
  }

  start(body: Calls): BatchOutcome | Promise<BatchOutcome> {
    const { head, minBlock = 0 } = this.#request
    if (head !== undefined && !canServeHead(this.snapshot, head.head)) return NOT_HELD
    if (this.snapshot.catchingUpTo !== undefined) return SWITCHING
    if (this.head.head.number < minBlock) return { kind: 'tooLow', number: minBlock }
    // If every batch of a burst got a first time slice, this thread would miss its heartbeats.
    const waits = body.items.length > CONTENDED_BATCH_CALLS_MAX && this.#deps.long.count >= LONG_BATCHES_MAX
    return waits ? this.#yieldAndResume(0, body) : this.#runFrom(0, body)
  }

  release(): void {
    this.#leaveThread()
    if (this.#hasHeavyPermit) this.#deps.heavyPermits.release(this.#request.client)
    this.#hasHeavyPermit = false
  }

  /** Releases what the batch needs only while it reads on this thread. */
  #leaveThread(): void {
    if (this.#isBound) this.snapshot.release()
    if (this.#hasPermit) this.#deps.longPermits.release()
    if (this.#isLong) this.#deps.long.count--
    this.#isBound = false
    this.#hasPermit = false
    this.#isLong = false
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
        this.#add({ kind: 'responded', json: item.json })
        continue
      }
      const outcome = this.#timed(item.call)
      if (outcome instanceof OffloadRequired) this.#markForOffload(item.call)
      else if (!(outcome instanceof BlockNotYetServed)) {
        this.#add(outcome.item)
        if (outcome.free !== undefined) this.#releasers.push(outcome.free)
      } else if (this.#mayWait) return { kind: 'tooLow', number: outcome.number }
      else this.#add(retryLater(item.call, notYetServed(outcome.number)).item)
    }
    if (this.#heavy.length > 0 && items.length > 1) {
      this.#hasHeavyPermit ||= this.#deps.heavyPermits.tryAcquire(this.#request.client)
      if (!this.#hasHeavyPermit) return this.#waitToOffload(body)
    }
    const block = this.head.head
    const verifiedNumber = Math.min(this.snapshot.heads.verified.number, block.number)
    const response = { batch: body.batch, items: this.#items, block, verifiedNumber }
    if (this.#releasers.length > 0) Object.assign(response, this.#takeReleasers())
    return this.#heavy.length === 0 ? { kind: 'responded', response } : this.#runOffloaded(response)
  }

  #takeReleasers(): Pick<RpcResponse, 'free'> {
    const lent = this.#releasers
    this.#releasers = []
    return { free: lent.length === 1 ? (lent[0] as () => void) : () => lent.forEach((free) => free()) }
  }

  #markForOffload(call: Call): void {
    this.#heavy.push({ at: this.#items.length, call })
    this.#items.push(failure(call, TIMED_OUT).item)
  }

  async #waitToOffload(body: Calls): Promise<BatchOutcome> {
    this.#leaveThread()
    const next = this.#dropLargeResults() ? 0 : body.items.length
    this.#hasHeavyPermit = await this.#wait(this.#deps.heavyPermits)
    return this.#hasHeavyPermit ? this.#resume(next, body) : LATE
  }

  /** Runs the offloaded calls sequentially, so that a batch occupies at most one slot in the queue. */
  async #runOffloaded(response: RpcResponse): Promise<BatchOutcome> {
    const { offload, clock, metrics, isShort } = this.#deps
    assert(offload !== undefined, 'calls are offloaded only if there is a compute worker')
    this.#leaveThread()
    const { signal, client, untilMs = Number.POSITIVE_INFINITY } = this.#request
    for (const { at, call } of this.#heavy) {
      if (clock.nowMs() >= untilMs) break // the remaining calls keep their timeout error
      if (this.#length > this.settings.batchResponseBytesMax) {
        this.#items[at] = failure(call, TOO_LARGE).item
        continue
      }
      // Batches are interleaved on the compute workers, so their results accumulate concurrently.
      if (this.#length > FIRST_SLICE_LENGTH_MAX && isShort?.() === true) return BUSY
      // A batch response is sent in one piece, so its large results are not paged.
      const offloaded = response.batch ? call : { ...call, paging: {} }
      const outcome = await offload(offloaded, this.head, {
        signal,
        client,
        timeoutMs: untilMs - clock.nowMs(),
      })
      signal.throwIfAborted()
      if (outcome.kind === 'notHeld') return NOT_HELD
      if (outcome.kind === 'tooLow' && this.#mayWait) return outcome
      if (outcome.kind === 'full') return BUSY
      if (outcome.kind === 'responded') {
        this.#count(outcome.item)
        if (response.batch && this.#length > BUFFERED_BYTES_MAX) {
          this.#items[at] = failure(call, TOO_LARGE).item
          continue
        }
        this.#items[at] =
          outcome.next === undefined ? outcome.item : this.#paged(call, outcome.item, outcome.next)
        continue
      }
      const rejected = offloadError(call, outcome)
      metrics.count(call.method, 0, rejected.errorCode)
      this.#items[at] = rejected.item
    }
    return { kind: 'responded', response }
  }

  /** Streams a paged result. Later pages need only the head, so they can outlive this execution. */
  #paged(call: Call, item: ResponseItem, next: Cursor): ResponseItem {
    const { offload } = this.#deps
    assert(
      offload !== undefined && item.kind === 'encoded',
      'pages come from a compute worker as encoded bytes',
    )
    const { head } = this
    const { client } = this.#request
    const more = (from: Cursor, signal: AbortSignal) =>
      offload({ ...call, paging: { from } }, head, { signal, client })
    const stream = streamPages({ parts: item.parts, next }, more)
    return { kind: 'streamed', stream, ...(item.usedClient && { usedClient: true }) }
  }

  #timed(call: Call): CallAttempt {
    const { offload, clock, metrics, methods, log } = this.#deps
    const missing = this.#request.head === undefined ? missingIndexError(call, this) : undefined
    if (missing !== undefined) return failure(call, missing)
    if (offload !== undefined && methods.get(call.method)?.costClass === 'compute')
      return new OffloadRequired()
    const startMs = this.#nowMs
    this.#callEndsMs = startMs + this.timeMaxMs
    this.#offloadAtMs = offload === undefined ? Number.POSITIVE_INFINITY : startMs + INLINE_CALL_MS_MAX
    this.#pacedMs = startMs
    this.#longestStepMs = 0
    const rejection =
      this.#length > this.settings.batchResponseBytesMax
        ? TOO_LARGE
        : startMs >= (this.#request.untilMs ?? Number.POSITIVE_INFINITY)
          ? TIMED_OUT
          : undefined
    const outcome = rejection === undefined ? runCall(call, this, methods, log) : failure(call, rejection)
    this.#nowMs = clock.nowMs()
    if (outcome instanceof BlockNotYetServed || outcome instanceof OffloadRequired) return outcome
    // Only the compute queue can wait for missing state.
    if (
      call.waitsForState &&
      outcome.item.kind === 'forward' &&
      offload !== undefined &&
      this.missed !== undefined &&
      this.snapshot.hasPartialState
    )
      return new OffloadRequired()
    metrics.count(call.method, (this.#nowMs - startMs) / 1_000, outcome.errorCode)
    return outcome
  }

  #add(item: ResponseItem): void {
    this.#count(item)
    this.#items.push(item)
  }

  #count(item: ResponseItem): void {
    if ('json' in item) this.#length += item.json.length
    else if (item.kind === 'encoded') for (const { length } of item.parts) this.#length += length
  }

  /** Yields to the event loop. After its first time slice, a batch releases its snapshot and needs a permit. */
  async #yieldAndResume(next: number, body: Calls): Promise<BatchOutcome> {
    const { clock, longPermits, isShort } = this.#deps
    if (isShort?.() === true) return BUSY
    let first = next
    if (!this.#hasPermit) {
      this.#isBound = false
      this.snapshot.release()
      if (!longPermits.isAvailable(this.#request.client) && this.#dropLargeResults()) first = 0
      this.#hasPermit = await this.#wait(longPermits)
      if (!this.#hasPermit) return LATE
    }
    await clock.sleep(0)
    return this.#resume(first, body)
  }

  /** Continues after a pause, if the store can still serve the head. */
  #resume(next: number, body: Calls): BatchOutcome | Promise<BatchOutcome> {
    const { clock } = this.#deps
    this.#request.signal.throwIfAborted()
    this.#nowMs = clock.nowMs()
    this.#sliceEndsMs = this.#nowMs + SLICE_MS_MAX
    if (this.#hasPermit) this.#turnEndsLength = Number.POSITIVE_INFINITY // few batches get this far
    if (!this.#isBound || this.#nowMs >= this.#snapshotEndsMs) {
      this.#rebind()
      if (!canServeHead(this.snapshot, this.head.head)) return NOT_HELD
    }
    return this.#runFrom(next, body)
  }

  /** Waits for a permit, which does not use up the batch's own time limit. Returns false at the deadline. */
  async #wait(permits: Semaphore): Promise<boolean> {
    const { clock } = this.#deps
    const { client, signal, untilMs } = this.#request
    const deadline = untilMs === undefined ? undefined : { clock, untilMs }
    const outcome = await permits.acquire({ caller: client, signal, deadline })
    if (outcome === 'aborted') signal.throwIfAborted()
    return outcome === 'acquired'
  }

  /** Keeps a waiting batch small. Returns true if it has dropped its results, and must start over. */
  #dropLargeResults(): boolean {
    if (this.#length <= WAITING_LENGTH_MAX) return false
    for (const free of this.#releasers.splice(0)) free()
    this.#items.length = 0
    this.#heavy.length = 0
    this.#length = 0
    this.#turnEndsLength = FIRST_SLICE_LENGTH_MAX
    return true
  }

  #rebind(): void {
    const old = this.#isBound ? this.snapshot : undefined
    this.snapshot = this.#deps.snapshots.acquire()
    old?.release()
    this.#isBound = true
    this.#snapshotEndsMs = this.#nowMs + SNAPSHOT_MS_MAX
  }
}

function throwOffloadRequired(): never {
  throw new OffloadRequired()
}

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

export function notYetServed(number: number): RpcError {
  return retryError('block_not_applied', `block ${number}`)
}
