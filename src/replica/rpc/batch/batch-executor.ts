/**
 * Starts a `BatchExecution` for each request, and owns what the executions on one thread share: store
 * views, the result cache, the suspended calls and the permits for long batches.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { CallOptions } from '#replica/rpc/call/run-call.ts'
import { declareCallMetrics } from '#replica/rpc/call/call-metrics.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createRevisionReader, withInvalidation } from '#replica/rpc/view/revision.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { createSharedViews } from '#replica/rpc/view/shared-view.ts'
import {
  type BatchDeps,
  type Calls,
  type BatchOutcome,
  type RequestContext,
  BatchExecution,
  type ExecutionDeps,
} from './batch-execution.ts'
import { type CurrentSettings, currentSettings } from '#replica/rpc/view/current-settings.ts'
import { inTurns } from '#replica/rpc/compute/offload.ts'
import { SlicedCalls } from '#replica/rpc/compute/sliced-calls.ts'

export interface BatchExecutor {
  readonly currentSettings: CurrentSettings
  /**
   * Executes a batch. Returns synchronously if it fits in one time slice.
   *
   * @param mayWait stop at the first call whose block is not served yet
   */
  run(body: Calls, request: RequestContext, mayWait: boolean): BatchOutcome | Promise<BatchOutcome>
  /** Returns a promise if a body with an `eth_call` should wait a moment for the profile of a new head. */
  awaitProfile(body: Calls, request: RequestContext): Promise<void> | undefined
  /** Releases the idle store view. */
  releaseIdleView(): void
}

export function createBatchExecutor(options: CallOptions, deps: BatchDeps): BatchExecutor {
  const views = createSharedViews(deps.store, deps)
  const methods = deps.methods ?? createMethods(options.clientVersion)
  const revisionOf = createRevisionReader(deps.sharedStatus)
  const shared: ExecutionDeps = {
    ...deps,
    views,
    offload: deps.offload && inTurns(deps.offload, deps.clock),
    methods,
    revisionOf,
    sliced: new SlicedCalls({ ...deps, views, methods, revisionOf }),
    pausedScans: new Semaphore(replicaRpcLimits.pausedScanBytesMax.value, { fairShare: true }),
    metrics: declareCallMetrics(deps.meter),
    cacheAt: withInvalidation(createResultCache(options.cacheBytes, deps.meter), revisionOf),
    currentSettings: currentSettings(options, deps.sharedStatus.settings),
    options,
    longPermits: new Semaphore(replicaRpcLimits.longBatchesMax.value),
    heavyPermits: new Semaphore(replicaRpcLimits.heavyBatchesMax.value, { fairShare: true }),
    long: { count: 0, waitingLength: 0 },
  }
  return {
    currentSettings: shared.currentSettings,
    releaseIdleView: views.releaseIdle,
    awaitProfile({ items }, request) {
      const { evidence, served } = deps
      if (
        !evidence?.isInUse ||
        !items.some((item) => item.kind === 'call' && item.call.method === 'eth_call')
      )
        return undefined
      const storeView = views.acquire()
      try {
        const { head } = request.head ?? served(storeView)
        return evidence.awaitProfile(head, () => storeView.isWithoutRules(head.number))
      } finally {
        storeView.release()
      }
    },
    run(body, request, mayWait) {
      const storeView = views.acquire()
      let outcome: BatchOutcome | Promise<BatchOutcome> | undefined
      let run: BatchExecution | undefined
      try {
        const head = request.head ?? deps.served(storeView)
        run = new BatchExecution(storeView, head, shared, request, mayWait)
        outcome = run.start(body)
      } finally {
        if (!(outcome instanceof Promise)) (run ?? storeView).release()
      }
      return outcome instanceof Promise ? releaseWhenDone(outcome, run as BatchExecution) : outcome
    },
  }
}

async function releaseWhenDone(outcome: Promise<BatchOutcome>, run: BatchExecution): Promise<BatchOutcome> {
  try {
    const result = await outcome
    if (result.kind === 'responded') run.transferPermit()
    return result
  } finally {
    run.release()
  }
}
