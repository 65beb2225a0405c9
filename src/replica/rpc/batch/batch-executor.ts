/**
 * Starts a `BatchExecution` for each JSON-RPC request, and owns what the executions on one RPC thread share:
 * the views (read transactions) of the store, the result cache, the calls that run in time slices, and the
 * permits that a batch needs to run for more than one time slice.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { ForwardItem } from '#ethereum/rpc/server/response.ts'
import type { StoreView } from '#store/store-view.ts'
import type { CallOptions } from '#replica/rpc/call/run-call.ts'
import { declareCallMetrics } from '#replica/rpc/call/call-metrics.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createRevisionReader, withInvalidation } from '#replica/rpc/view/revision.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { createSharedViews } from '#replica/rpc/view/shared-view.ts'
import type { BatchDeps, BatchOutcome, Calls, ExecutionDeps, RequestContext } from './batch.ts'
import { BatchContext } from './batch-context.ts'
import { BatchExecution, type Execution } from './batch-execution.ts'
import { type CurrentSettings, currentSettings } from '#replica/rpc/view/current-settings.ts'
import { withScanResumption } from '#replica/rpc/compute/offload.ts'
import { SlicedCalls } from '#replica/rpc/compute/sliced-calls.ts'

/**
 * The methods that can run as portable calls, which need the block's call profile
 * (docs/internals/portable-calls.md).
 */
const PORTABLE: ReadonlySet<string> = new Set([
  'eth_call',
  'eth_estimateGas',
  'eth_fillTransaction',
  'debug_traceCall',
  'trace_call',
  'trace_callMany',
])
const NONE_AWAITED: readonly ForwardReason[] = []

export interface BatchExecutor {
  readonly currentSettings: CurrentSettings
  /** Executes a batch. Returns synchronously if it fits in one time slice. */
  run(body: Calls, request: RequestContext): BatchOutcome | Promise<BatchOutcome>
  /** Returns a promise if a body with a portable call should wait a moment for the profile of a new head. */
  awaitProfile(body: Calls, request: RequestContext): Promise<void> | undefined
  /** Returns the shared view of the latest commit, which the caller must release. */
  acquireView(): StoreView
  /** Releases the idle store view. */
  releaseIdleView(): void
}

/** Creates the executor of one RPC thread. */
export function createBatchExecutor(options: CallOptions, deps: BatchDeps): BatchExecutor {
  const views = createSharedViews(deps.store, deps)
  const methods = deps.methods ?? createMethods(options.clientVersion)
  const revisionOf = createRevisionReader(deps.sharedStatus)

  const shared: ExecutionDeps = {
    ...deps,
    views,
    offload: deps.offload && withScanResumption(deps.offload, deps.clock),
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
    acquireView: views.acquire,
    releaseIdleView: views.releaseIdle,
    awaitProfile({ items }, request) {
      // `evidence` holds the node's confirmations for portable calls. It is in use once a probe of a node has
      // succeeded.
      const { evidence } = deps
      const hasPortableCall =
        evidence?.isInUse && items.some((item) => item.kind === 'call' && PORTABLE.has(item.call.method))
      if (!hasPortableCall) return undefined

      const storeView = views.acquire()
      try {
        const { head } = request.head
        return evidence.awaitProfile(head, () => storeView.isWithoutRules(head.number))
      } finally {
        storeView.release()
      }
    },
    run: (body, request) => execute({ body, request, awaited: NONE_AWAITED }, shared),
  }
}

interface Attempt extends Execution {
  /**
   * The forward reasons for which the batch has already waited and been repeated (see `repeatWithEvidence`).
   */
  readonly awaited: readonly ForwardReason[]
}

/** Runs a batch on a shared view, and releases all that the batch holds when it ends. */
function execute(execution: Attempt, deps: ExecutionDeps): BatchOutcome | Promise<BatchOutcome> {
  const storeView = deps.views.acquire()
  let outcome: BatchOutcome | Promise<BatchOutcome> | undefined
  let run: BatchExecution | undefined
  try {
    run = new BatchExecution(execution, new BatchContext(storeView, execution.request, deps), deps)
    outcome = run.start()
  } finally {
    if (!(outcome instanceof Promise)) (run ?? storeView).release()
  }

  if (outcome instanceof Promise) return finish(outcome, run as BatchExecution, { execution, deps })
  return repeatWithEvidence(outcome, execution, deps) ?? outcome
}

/** Waits for a batch that did not end synchronously, then releases what it holds. */
async function finish(
  running: Promise<BatchOutcome>,
  run: BatchExecution,
  { execution, deps }: { readonly execution: Attempt; readonly deps: ExecutionDeps },
): Promise<BatchOutcome> {
  try {
    const outcome = await running
    const repeated = repeatWithEvidence(outcome, execution, deps)
    if (repeated === undefined && outcome.kind === 'responded') run.transferPermit()
    return repeated ?? outcome
  } finally {
    run.release()
  }
}

/**
 * Runs a batch again if one of its portable calls would be forwarded only because *evidence* from the node is
 * still on its way. Evidence is either the block's call profile, or the node's confirmation of a behaviour
 * that the call relied on, such as the output of a precompile.
 *
 * The replica has already requested that evidence, so it waits for it, and the node gets one request rather
 * than two. A batch is repeated at most once for a profile, and once for confirmations
 * (docs/internals/portable-calls.md).
 *
 * Returns undefined if `outcome` is final.
 */
function repeatWithEvidence(
  outcome: BatchOutcome,
  execution: Attempt,
  deps: ExecutionDeps,
): Promise<BatchOutcome> | undefined {
  const { evidence } = deps
  if (outcome.kind !== 'responded' || evidence === undefined) return undefined

  const { awaited } = execution
  const waiting = outcome.response.items.find(
    (item): item is ForwardItem =>
      item.kind === 'forward' && item.awaitsEvidence === true && !awaited.includes(item.reason),
  )
  if (waiting === undefined) return undefined

  outcome.response.free?.()
  return evidence.settled().then(() => execute({ ...execution, awaited: [...awaited, waiting.reason] }, deps))
}
