/**
 * A compute worker: runs the heavy calls that RPC threads offload, one at a time. Each call runs at the head
 * of its request, with the full gas and time limits. The worker has no socket, and runs at a lower priority
 * than the threads that do.
 */
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { Clock } from '#base/io/clock.ts'
import { createRunningClock } from '#base/io/pauses.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Mailbox } from '#base/io/mailbox.ts'
import type { Meter } from '#base/io/meter.ts'
import { Trials } from '#base/io/storage/page-cache.ts'
import { runGuessing, runTrial } from '#replica/rpc/call/trial.ts'
import type { Store } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import { type CallAttempt, type CallOptions, runCall } from '#replica/rpc/call/run-call.ts'
import {
  type RpcContext,
  HeadUnavailable,
  BlockNotYetServed,
  DeadlineExceeded,
  OffloadRequired,
} from '#replica/rpc/view/rpc-context.ts'
import type { MissingKeys } from '#replica/rpc/state-fetch/missing-keys.ts'
import { GuessedKeys } from '#replica/rpc/state-fetch/guessed-keys.ts'
import { stateNeedOf } from '#replica/rpc/state-fetch/state-need.ts'
import { declareCallMetrics } from '#replica/rpc/call/call-metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Methods } from '#replica/rpc/call/handler.ts'
import {
  buffersOf,
  type CancelFlag,
  type ComputeJobResult,
  type ComputeJob,
  encodeIfLong,
} from './compute-messages.ts'
import { viewsForPage } from './streamed-pages.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { COMPUTE_CACHE_BYTES, createResultCache } from '#replica/rpc/view/result-cache.ts'
import { openRenewingView } from '#replica/rpc/view/renewing-view.ts'
import { SLICE_MS } from '#replica/rpc/limits.ts'
import { assert } from '#base/lib/assert.ts'
import { createRevisionReader, withInvalidation } from '#replica/rpc/view/revision.ts'
import { currentSettings } from '#replica/rpc/view/current-settings.ts'

/** A scan over many blocks pauses after this time and queues again, so that other calls get the worker. */
const SCAN_TURN_MS = 250
/**
 * How long a call that will be forwarded to a node may run here only to find its missing keys, which are then
 * fetched in the background.
 */
const SEARCH_MS_MAX = 20
/**
 * The methods that run as trials (call/trial.ts) on a compute worker. Other methods read too much data to be
 * repeated, so they prefetch their pages instead.
 */
const TRIED =
  /^(eth_(call|estimateGas|createAccessList|simulate|getStorageValues)|debug_traceCall|trace_call)/

export interface ComputeWorkerDeps {
  /** Called on the first job. Jobs arrive only once the store exists. */
  readonly openStore: () => Store
  readonly sharedStatus: SharedStatus
  /** The chain config from the genesis file. If undefined, it is read from the store. */
  readonly config: ChainConfig | undefined
  /** See the fields of the same names in `RpcContext`. */
  readonly missed?: RpcContext['missed']
  readonly evidence?: RpcContext['evidence']
  readonly spools?: RpcContext['spools']
  readonly hasFreeMemory?: RpcContext['hasFreeMemory']
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly cancelled: CancelFlag
  readonly queue: Mailbox<ComputeJobResult, ComputeJob>
  /** Overrides the handlers of the method table. */
  readonly methods?: Methods
}

/** What a job's run has produced besides the call's response. */
interface RunSummary {
  readonly startMs: number
  /** The number of time slices that the call would have needed on an RPC thread. */
  readonly slices: number
  /** If the job fills the trace cache, the position of each transaction's trace in the output. */
  readonly spans: ComputeJobResult['spans']
  /** The missing keys that the run has found, if it was only a search for them. */
  readonly foundKeys: MissingKeys | undefined
  /** The keys that the call has missed, if the gateway has asked for it to wait for them (`waitsForState`). */
  readonly awaitedKeys: MissingKeys[]
}

/**
 * Starts processing jobs from the compute queue on the current thread. Each job runs synchronously, and its
 * outcome is posted back to the queue.
 */
export function startComputeWorker(options: CallOptions, deps: ComputeWorkerDeps): void {
  const { sharedStatus, clock, cancelled, log, queue } = deps
  const config = storedConfig(deps.config, () => store, sharedStatus)
  const methods = deps.methods ?? createMethods(options.clientVersion)
  const metrics = declareCallMetrics(deps.meter)
  const revisionOf = createRevisionReader(sharedStatus)
  const cacheAt = withInvalidation(createResultCache(COMPUTE_CACHE_BYTES, deps.meter), revisionOf)
  const settings = currentSettings(options, sharedStatus.settings)
  const timeMaxMs = options.callTimeMaxMs
  const scanTurnMs = Math.min(SCAN_TURN_MS, timeMaxMs / 2)

  let store: Store | undefined
  /** The trials of the running call, or undefined if its reads block. */
  let trials: Trials | undefined

  /**
   * Runs a call. In a trial, a read of a database page that is not in memory *misses*, and is guessed instead
   * of blocking. The call is then repeated once those pages have been loaded.
   */
  const runInTrials = (call: ComputeJob['call'], context: RpcContext): CallAttempt => {
    const { pageCache } = context.storeView
    trials = TRIED.test(call.method) ? new Trials() : undefined

    for (;;) {
      const outcome = runTrial(trials, context, () => runCall(call, context, methods, log))
      if (!(outcome instanceof Trials)) return outcome

      // Stop here if the run has also guessed missing keys, because the call runs again once those are fetched.
      pageCache.endIfMissed()

      // Wait for the pages. If the wait is aborted, or the trials cost too much, let the next run's reads
      // block.
      outcome.next()
      if (!pageCache.waitFor(outcome) || !pageCache.isWorthRepeating(outcome)) trials = undefined
      metrics.countTrial(trials === undefined ? 'blocking' : 'trial')
    }
  }

  /**
   * Returns true if a call waits for its missing state to be fetched, instead of being forwarded. It does if
   * the gateway has asked for that, if it is `drover_getLogs`, or if its method is classed as heavy
   * (`compute`).
   */
  const mayWaitForState = ({ method, waitsForState }: ComputeJob['call']): boolean =>
    waitsForState || method === 'drover_getLogs' || methods.get(method)?.costClass === 'compute'

  /**
   * Posts the outcome of a job's run to the queue. The call may need a block that is not served yet, have been
   * only a search for missing keys, need state, have paused, or be complete.
   */
  const postOutcome = (message: ComputeJob, attempt: CallAttempt, summary: RunSummary): void => {
    const { job, call, callerKey } = message
    const { startMs, slices, spans, foundKeys, awaitedKeys } = summary
    const post = (outcome: ComputeJobResult['outcome'], transfer?: readonly ArrayBuffer[]): void =>
      queue.post({ job, outcome, spans }, transfer)

    assert(!(attempt instanceof OffloadRequired), 'a call on a compute worker is never offloaded again')
    if (attempt instanceof BlockNotYetServed) return post({ kind: 'tooLow', number: attempt.number })

    // After a search, report the keys for background fetching. The RPC thread has already reported the first one.
    if (foundKeys !== undefined) {
      deps.missed?.({ ...foundKeys, callerKey, keys: foundKeys.keys.slice(1) })
      return post({ kind: 'responded', item: attempt.item })
    }

    // If the call needs state, ask the queue to fetch it and to run the call again.
    const need = attempt.need ?? (attempt.item.kind === 'forward' ? stateNeedOf(awaitedKeys) : undefined)
    const unfinishedSpool = need?.progress?.found?.spool
    if (need !== undefined)
      return queue.post({
        job,
        outcome: { kind: 'responded', item: attempt.item, ...(unfinishedSpool && { unfinishedSpool }) },
        need,
      })

    // A scan over many blocks has paused. It continues from `progress` in a later job.
    if (attempt.progress !== undefined)
      return post({ kind: 'responded', item: attempt.item, progress: attempt.progress })

    // The call is complete. Count it, unless the queue has made it up to fill the trace cache.
    const isCallersOwnCall = !message.fill?.isInternal
    if (isCallersOwnCall) metrics.count(call.method, (clock.nowMs() - startMs) / 1_000, attempt.errorCode)

    const item = encodeIfLong(attempt.item)
    const outcome = {
      kind: 'responded',
      item,
      slices,
      ...(attempt.next && { next: attempt.next }),
      ...(attempt.spool && { spool: attempt.spool }),
    } as const

    // Transfer the buffers without a copy if nothing else on this thread refers to them.
    post(outcome, attempt.isOwn || item !== attempt.item ? buffersOf(outcome) : undefined)
  }

  /** Runs one job: opens a view at its head, runs its call there, and posts the outcome. */
  const run = (message: ComputeJob): void => {
    const { job, call, head, callerKey, timeoutMs = timeMaxMs, cachedTraces } = message
    /** The state that the queue has last fetched for this call. Undefined if it cannot fetch any. */
    const fetchedState = message.supplied
    /** Present if the call traces a whole block for the trace cache. The tracer adds to `spans`. */
    const cacheFill = message.fill && { ...message.fill, spans: [] }
    store ??= deps.openStore()

    const runningMs = createRunningClock(clock)
    const startMs = runningMs()
    const untilMs = startMs + timeoutMs
    let sliceEndsMs = startMs + SLICE_MS
    let slices = 1

    const awaitedKeys: MissingKeys[] = []
    const isFirstPage = call.paging?.from === undefined
    const source = isFirstPage ? store : viewsForPage(head.head, store, cacheAt)

    // If the store lacks some of the state, guess the values of missing keys, so that one run finds many of
    // them. If there is a complete replica (a peer), the keys are then fetched from it. Without one, a call
    // that has already missed a key on the RPC thread is forwarded in any case, and this run is only a
    // *search* for keys to fetch in the background.
    const lacksState = fetchedState !== undefined && store.hasPartialState()
    const hasPeer = lacksState && sharedStatus.hasStatePeer()
    const isSearch = lacksState && !hasPeer && call.hasMissed === true
    const guesses = hasPeer || isSearch ? new GuessedKeys(head, runningMs) : undefined

    const view = openRenewingView(head.head, { store: guesses?.over(source) ?? source, clock, revisionOf })
    const { pageCache } = view.storeView
    const isSearchOver = () => isSearch && pageCache.hasGuessedKeys && runningMs() > startMs + SEARCH_MS_MAX
    const isAborted = () => runningMs() > untilMs || cancelled.is(job) || isSearchOver()
    pageCache.isAborted = isAborted

    try {
      const context: RpcContext = {
        storeView: view.storeView,
        head,
        announcedNumber: sharedStatus.announcedNumber(),
        config,
        cache: cacheAt(view.storeView),
        ...settings(),
        turn: { resumed: call.resumed, isOver: () => clock.nowMs() > startMs + scanTurnMs },
        options,
        supplied: mayWaitForState(call) ? fetchedState : undefined,
        // Collect the missed keys of a call that waits for them. Those of other calls are fetched in the background.
        missed:
          call.waitsForState && fetchedState ? (missing) => void awaitedKeys.push(missing) : deps.missed,
        guesses,
        paging: call.notification ? undefined : call.paging,
        spools: deps.spools,
        evidence: deps.evidence,
        hasFreeMemory: deps.hasFreeMemory,
        fill: cacheFill,
        cachedTraces,
        callerKey,
        nowMs: runningMs,
        pace() {
          if (isAborted()) throw new DeadlineExceeded()
          // End a trial that has guessed for too long. If a long one has missed nothing, let its reads block.
          pageCache.limitGuessing()
          pageCache.blockIfLong(trials)
          view.pace()
        },
        // Never suspend a call on this thread. Only count the time slices that it would have needed, from
        // which the RPC thread decides where similar calls run.
        isSliceOver() {
          const nowMs = runningMs()
          if (nowMs < sliceEndsMs) return false
          sliceEndsMs = nowMs + SLICE_MS
          slices++
          return false
        },
      }

      const attempt = runGuessing(call, context, () => runInTrials(call, context))
      const foundKeys = isSearch ? guesses?.taken : undefined
      postOutcome(message, attempt, { startMs, slices, spans: cacheFill?.spans, foundKeys, awaitedKeys })
    } finally {
      pageCache.isAborted = undefined
      view.release()
    }
  }

  queue.onMessage((message) => {
    try {
      run(message)
    } catch (error) {
      if (!(error instanceof HeadUnavailable)) throw error
      queue.post({ job: message.job, outcome: { kind: 'notHeld' } })
    }
  })
}
