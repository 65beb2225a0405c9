/**
 * The types that the parts of a JSON-RPC batch's execution share: its request, its outcome and its
 * dependencies.
 *
 * A batch runs on an RPC thread in time slices. One that needs more than one slice is a *long* batch, and
 * must hold one of the thread's few permits.
 */
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Body } from '#ethereum/rpc/server/envelope.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { CallMetrics } from '#replica/rpc/call/call-metrics.ts'
import type { Methods } from '#replica/rpc/call/handler.ts'
import type { Offload } from '#replica/rpc/compute/offload.ts'
import type { SlicedCalls, SlicedCallsDeps } from '#replica/rpc/compute/sliced-calls.ts'
import type { CurrentSettings } from '#replica/rpc/view/current-settings.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { SharedViews } from '#replica/rpc/view/shared-view.ts'

/** A request body: a batch or a single call, with invalid calls already rejected. */
export type Calls = Extract<Body, { kind: 'calls' }>

export interface BatchDeps extends Pick<SlicedCallsDeps, 'nextTurn' | 'sliceMs'> {
  readonly store: Store
  readonly sharedStatus: SharedStatus
  readonly config: ChainConfig
  /**
   * `missed` reports the state keys that this replica lacks. `evidence` is what nodes have confirmed for
   * portable calls.
   */
  readonly missed?: RpcContext['missed']
  readonly evidence?: RpcContext['evidence']
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  /** Runs calls on compute threads. If absent, all calls run on this thread. */
  readonly offload?: Offload | undefined
  /** If false, heavy batches start at once however many arrive in one turn (`turn-budget.ts`). Default: true. */
  readonly limitsTurns?: boolean
  /** Overrides the handlers of the method table. */
  readonly methods?: Methods
  /** True under memory pressure. Batches that need more than one time slice then end as `busy`. */
  readonly isLowOnMemory?: () => boolean
}

/**
 * Per-request options. The abort signal is expensive to create, so it is read only if the batch outlasts one
 * time slice.
 */
export interface RequestContext {
  /** The request is served at exactly this head. */
  readonly head: HeadContext
  /** Set if the gateway has no other member, as the one behind the replica's own port. */
  readonly isOnlySource?: boolean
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
  /**
   * Reports cost units to charge to the caller, for state fetches and for discarded trials, as they arise.
   */
  onFetch?(units: number): void
}

export type BatchOutcome =
  | { readonly kind: 'responded'; readonly response: RpcResponse }
  /** The head is not, or no longer, on this store's canonical chain. */
  | { readonly kind: 'notHeld' }
  /** The store is in the middle of a reorg that spans several database transactions. */
  | { readonly kind: 'switching' }
  /** The compute queue is full or memory is low. The batch should be run again shortly. */
  | { readonly kind: 'busy' }
  /** The deadline passed while the batch waited for a permit. */
  | { readonly kind: 'late' }

/** The dependencies of a batch, together with the state that all batches of one RPC thread share. */
export interface ExecutionDeps extends BatchDeps {
  readonly views: SharedViews
  readonly methods: Methods
  readonly metrics: CallMetrics
  readonly cacheAt: (storeView: StoreView) => ResultCache
  readonly revisionOf: RevisionOf
  readonly currentSettings: CurrentSettings
  readonly options: RpcContext['options']
  readonly sliced: SlicedCalls
  /**
   * Limits the bytes of the partial results of searches, such as `eth_getLogs`, that have paused on this
   * thread, and continue on a compute thread.
   */
  readonly pausedScans: Semaphore
  /** Permits to run for more than one time slice. */
  readonly longPermits: Semaphore
  /** Permits for a batch of several calls to use the compute threads. */
  readonly heavyPermits: Semaphore
  readonly long: {
    /**
     * The number of batches that have outlasted a time slice. While it is at its limit, a new large batch
     * waits for a permit before it starts. Such a batch is not counted while it waits. If it were, one pause
     * of the thread could start a queue that keeps the count at the limit for as long as new batches arrive.
     */
    count: number
    /** The total length of the results that batches hold while they wait for a permit or the disk. */
    waitingLength: number
  }
}
