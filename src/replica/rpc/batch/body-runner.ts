/**
 * Starts a `BatchExecution` for each request, and owns what the executions on one thread share: store
 * snapshots, the result cache and the long-request limiter.
 */
import type { CallOptions } from '#replica/rpc/call/answer-call.ts'
import { declareAnswerMetrics } from '#replica/rpc/call/answer-metrics.ts'
import { replicaRpcLimits, CONTENDED_BATCH_CALLS_MAX } from '#replica/rpc/limits.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { emptiedWhenStale } from '#replica/rpc/view/frame-trust.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { createSharedSnapshots } from '#replica/rpc/view/shared-snapshot.ts'
import {
  type BodyParts,
  type Calls,
  type InView,
  type RequestContext,
  Run,
  type RunParts,
} from './answer-body.ts'
import { createLane } from './lane.ts'

/** Long-running bodies that proceed concurrently. A light request waits for one time slice of each. */
export const LONG_BODIES_MAX = 2

export interface BodyOptions extends CallOptions {
  /** Size of the cache of encoded blocks and receipts. */
  readonly cacheBytes: number
}

export interface BodyRunner {
  /**
   * Executes a batch. Returns synchronously if it fits in one time slice.
   *
   * @param mayWait stop at the first call whose block is not served yet
   */
  run(body: Calls, request: RequestContext, mayWait: boolean): InView | Promise<InView>
  /** Releases the idle store snapshot. */
  rest(): void
}

export function createBodyRunner(options: BodyOptions, parts: BodyParts): BodyRunner {
  const snapshots = createSharedSnapshots(parts.store, parts)
  const shared: RunParts = {
    ...parts,
    snapshots,
    methods: parts.methods ?? createMethods(options.clientVersion),
    metrics: declareAnswerMetrics(parts.meter),
    cacheAt: emptiedWhenStale(createResultCache(options.cacheBytes, parts.meter), parts.board),
    gasMax: BigInt(options.callGasMax),
    timeMaxMs: options.callTimeMaxMs,
    lane: createLane({
      runningMax: LONG_BODIES_MAX,
      waitingMax: replicaRpcLimits.longBatchesQueuedMax.value,
    }),
  }
  return {
    rest: snapshots.rest,
    run(body, request, mayWait) {
      const { lane } = shared
      if (body.items.length > CONTENDED_BATCH_CALLS_MAX && lane.isBusy() && lane.isFull(request.client))
        return { kind: 'busy' }
      const snapshot = snapshots.bind()
      let ran: InView | Promise<InView> | undefined
      let run: Run | undefined
      try {
        const head = request.head ?? parts.served(snapshot)
        run = new Run(snapshot, head, shared, request, mayWait)
        ran = run.begin(body)
      } finally {
        if (!(ran instanceof Promise)) (run ?? snapshot).release()
      }
      return ran instanceof Promise ? releasing(ran, run as Run) : ran
    },
  }
}

async function releasing(ran: Promise<InView>, run: Run): Promise<InView> {
  try {
    const view = await ran
    if (view.kind === 'answered') run.handOver()
    return view
  } finally {
    run.release()
  }
}
