/**
 * The context that the method handlers of one JSON-RPC batch receive. It holds the batch's *view*, which is a
 * read transaction on one commit of the store, and times its calls.
 *
 * A *scan* is a search over many blocks, such as `eth_getLogs`. It may run on an RPC thread only for a short
 * *turn*, after which it pauses and continues on a compute thread.
 */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { StoreView } from '#store/store-view.ts'
import { VIEW_MS_MAX } from '#replica/rpc/limits.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import {
  canServeHead,
  DeadlineExceeded,
  OffloadRequired,
  type RpcContext,
} from '#replica/rpc/view/rpc-context.ts'
import { chainBeforeReorg } from '#replica/rpc/view/side-chain.ts'
import type { Calls, ExecutionDeps, RequestContext } from './batch.ts'

/** The length of a scan's turn on an RPC thread. */
export const SCAN_TURN_MS = 4
/**
 * The most that is deducted from a scan's run time for one pause, on the assumption that the OS preempted the
 * thread.
 */
const PAUSE_MS_MAX = 20

/**
 * The signal that a call must run on a compute thread. One instance is shared, because stack traces are
 * expensive.
 */
export const OFFLOAD = new OffloadRequired()

export class BatchContext implements RpcContext {
  storeView: StoreView
  readonly head: HeadContext
  readonly config: RpcContext['config']
  readonly settings: RpcContext['settings']
  readonly clientTip: RpcContext['clientTip']
  readonly gasMax: bigint
  readonly options: RpcContext['options']
  readonly offloadNow: RpcContext['offloadNow']
  readonly turn: RpcContext['turn']
  readonly missed: RpcContext['missed']
  readonly callerKey: CallerKey
  /** The last reading of the clock. While a call runs, that is the time at which it started. */
  startMs: number

  readonly #deps: ExecutionDeps
  /** True while this context holds `storeView`, which it must then release. */
  #isBound = true
  /** The time from which `storeView` is too old, and must be replaced. */
  #viewEndsMs: number
  /** When the running scan last checked its time limit, and the longest interval between two of its checks. */
  #checkedMs = 0
  #longestStepMs = 0

  /** @param storeView is released by `unbind` */
  constructor(storeView: StoreView, request: RequestContext, deps: ExecutionDeps) {
    const { settings, clientTip, gasMax } = deps.currentSettings()
    this.storeView = storeView
    this.head = request.head
    this.config = deps.config
    this.settings = settings
    this.clientTip = clientTip
    this.gasMax = gasMax
    this.options = deps.options
    this.offloadNow = deps.offload && throwOffloadRequired
    this.turn = deps.offload && { resumed: undefined, isOver: () => this.#isTurnOver() }
    this.missed = deps.missed
    this.callerKey = request.callerKey

    this.#deps = deps
    this.startMs = deps.clock.nowMs()
    this.#viewEndsMs = this.startMs + VIEW_MS_MAX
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

  /**
   * Runs in each iteration of a handler's loops. It offloads the call to a compute thread if the next step is
   * `long`, and enforces the call's timeout.
   */
  readonly pace: RpcContext['pace'] = (next) => {
    if (next === 'long') this.offloadNow?.()

    // Enforce the timeout only if there are no compute threads. With them, only bounded work runs on this
    // thread, and it can exceed the timeout only if the process was paused.
    if (this.offloadNow === undefined && this.nowMs() > this.startMs + this.options.callTimeMaxMs)
      throw new DeadlineExceeded()
  }

  /** Reads the clock into `startMs`, and returns that. */
  tick(): number {
    this.startMs = this.nowMs()
    return this.startMs
  }

  /** Resets the timing of scans. Call it before each call, because any call may be a scan. */
  startTurn(): void {
    this.#checkedMs = this.startMs
    this.#longestStepMs = 0
  }

  /** Releases the view. Nothing may be read until `rebind`. */
  unbind(): void {
    if (this.#isBound) this.storeView.release()
    this.#isBound = false
  }

  /** Returns true if the view has been released, or is too old to keep. */
  needsView(): boolean {
    return !this.#isBound || this.startMs >= this.#viewEndsMs
  }

  /** Takes a fresh view, and returns whether it can serve the head. */
  rebind(calls: Calls): boolean {
    const old = this.#isBound ? this.storeView : undefined
    this.storeView = this.#deps.views.acquire()
    old?.release()

    this.#isBound = true
    this.#viewEndsMs = this.startMs + VIEW_MS_MAX
    return this.findHead(calls)
  }

  /**
   * Returns whether the view can serve the batch's head. If a reorg has removed it since the gateway chose
   * it, switches to a view of the removed branch.
   */
  findHead({ items }: Calls): boolean {
    if (canServeHead(this.storeView, this.head.head)) return true

    // Serve only `eth_` methods from a removed branch, because other namespaces read data that the view of
    // such a branch lacks.
    const isEth = items.every((item) => item.kind === 'rejected' || item.call.method.startsWith('eth_'))
    const before = isEth && chainBeforeReorg(this.head.head, this.storeView, this.cache)
    if (before) this.storeView = before
    return Boolean(before)
  }

  /**
   * Returns true if the running scan has exceeded `SCAN_TURN_MS`. The longest interval between two of these
   * checks is not counted, because the OS may have preempted the thread during it. Short scans would
   * otherwise move to compute threads just when the CPUs are busy.
   */
  #isTurnOver(): boolean {
    const nowMs = this.nowMs()
    this.#longestStepMs = Math.max(this.#longestStepMs, Math.min(nowMs - this.#checkedMs, PAUSE_MS_MAX))
    this.#checkedMs = nowMs

    return nowMs - this.#longestStepMs > this.startMs + SCAN_TURN_MS
  }
}

function throwOffloadRequired(): never {
  throw OFFLOAD
}
