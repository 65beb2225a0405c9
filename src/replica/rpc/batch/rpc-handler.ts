/**
 * The replica's JSON-RPC handler: serves request bodies from the store, for both HTTP and the gateway link.
 *
 * A call for a block that a master has announced, but that is not served yet, waits for a limited time. A
 * call that needs a node is marked for forwarding, and unknown data is never reported as absent. A gateway's
 * request is served at exactly the head that it specifies, or not at all. A *direct* caller is one that uses
 * no gateway. While the replica catches up, or has *halted* by ceasing to follow the feed, direct callers can
 * read only finalized blocks.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { covers } from '#ethereum/chain/part.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import type { RpcResponse, ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { StoreView } from '#store/store-view.ts'
import { failure, type Retry, retryLater } from '#replica/rpc/call/run-call.ts'
import { createServedHeads } from '#replica/rpc/view/served-heads.ts'
import { withView } from '#store/store.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { BUSY_BACKOFF } from '#cluster/link/limits.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { type Call, readBody } from '#ethereum/rpc/server/envelope.ts'
import type { CallOptions } from '#replica/rpc/call/run-call.ts'
import type { BatchDeps, BatchOutcome, Calls, RequestContext } from './batch.ts'
import { notYetServed } from './batch-execution.ts'
import { type BatchExecutor, createBatchExecutor } from './batch-executor.ts'
import { finalizedHeadFor } from './finalized-reads.ts'

/** How long a request waits for a block that is announced but not served yet. */
export const WAIT_MS_MAX = replicaRpcLimits.blockWaitMaxMs.value
/** How many times a batch may be started, since a reorg that removes its head forces a restart. */
const REORG_RESTARTS_MAX = 5

export type RpcHandlerOptions = CallOptions

export interface RpcHandlerDeps extends Omit<BatchDeps, 'served'> {
  /**
   * Registers a one-shot callback for the next change of the store, or of the status that the replica's
   * threads share. Returns a function that cancels it.
   */
  readonly onceChanged: (wake: () => void) => () => void
  /** True once the store is readable. If absent, nothing is served until the replica is ready. */
  readonly isOpen?: () => boolean
}

export interface RpcHandler {
  /**
   * Handles a JSON-RPC request body. Returns synchronously if there is nothing to wait for. `body` is only borrowed.
   *
   * @throws the signal's reason if a long batch is aborted
   */
  handle(body: Uint8Array, request: RequestContext): RpcHandlerResult | Promise<RpcHandlerResult>
  /** Returns the heads to serve from a view, with the feed position that decided them. */
  served(storeView: StoreView): HeadContext
  /** Returns the settings in effect. */
  settings(): RpcSettings
  /** Ends the read transaction that is kept open for later requests. Call it before closing the store. */
  releaseIdleView(): void
}

/** `notHeld` and `overloaded` are returned only to gateways, which then try another replica. */
export type RpcHandlerResult = RpcResponse | { readonly kind: 'notHeld' | 'overloaded' }

const OVERLOADED: RpcHandlerResult = { kind: 'overloaded' }

/** Creates the JSON-RPC handler of one RPC thread. */
export function createRpcHandler(options: RpcHandlerOptions, deps: RpcHandlerDeps): RpcHandler {
  const served = createServedHeads()
  const runner = createBatchExecutor(options, { ...deps, served })
  const { sharedStatus } = deps
  const settings = (): RpcSettings => runner.currentSettings().settings

  const serve = (body: Calls, request: RequestContext): RpcHandlerResult | Promise<RpcHandlerResult> => {
    if (isLate(request, deps)) return failAll(body, TIMED_OUT)

    // The state is *suspect* if two masters have derived different changes for a block. Check for that only
    // for direct callers. A gateway specifies its head, and decides for itself whether the state at that head
    // can be trusted.
    const isDirect = request.head === undefined
    if (isDirect && sharedStatus.hasSuspectState() && readsState(body)) return failAll(body, SUSPECT_STATE)

    const refusal = refusalOfHead(request, sharedStatus)
    if (refusal !== undefined) return handleFinalizedOnly(body, request, { refusal, runner, served, deps })

    // A portable call may first have to wait for its call profile. Only a direct caller's batch may wait for a block.
    const run = () => runner.run(body, request, isDirect)
    const first = runner.awaitProfile(body, request)?.then(run) ?? run()
    if (!(first instanceof Promise) && first.kind === 'responded') return first.response
    return handleAsync(body, request, { first, runner, deps })
  }

  return {
    served,
    settings,
    releaseIdleView: runner.releaseIdleView,
    handle(bytes, request) {
      // Apply the limit on a batch's length only to direct callers. A gateway has already applied it to its
      // own callers, and the batches that the gateway builds for itself may be longer.
      const body = readBody(bytes, request.head === undefined ? settings().batchRequestLimit : 0)
      if (body.kind === 'rejected') return { batch: false, items: [{ kind: 'responded', json: body.json }] }

      return serve(body, request)
    },
  }
}

/**
 * Returns why the replica cannot serve a request at the head, or undefined if it can. A halted replica still
 * serves gateways, because they specify their own head, which the store may have.
 */
function refusalOfHead({ head }: RequestContext, sharedStatus: SharedStatus): Retry | undefined {
  if (head !== undefined) return sharedStatus.isReady() ? undefined : catchingUp(sharedStatus)

  const condition = sharedStatus.haltedBy()
  if (condition !== undefined) return { cause: 'early', error: retryError('halted', condition) }
  return sharedStatus.isCatchingUp() ? catchingUp(sharedStatus) : undefined
}

/**
 * Serves a request that reads only finalized blocks, and rejects any other with `refusal`. The response
 * reports no head, because the store's head is stale.
 */
function handleFinalizedOnly(
  body: Calls,
  request: RequestContext,
  {
    refusal,
    runner,
    served,
    deps,
  }: Pick<RpcHandler, 'served'> & {
    readonly refusal: Retry
    readonly runner: BatchExecutor
    readonly deps: RpcHandlerDeps
  },
): RpcResponse | Promise<RpcResponse> {
  const mayServe = request.head === undefined && deps.isOpen?.() === true
  const head = mayServe
    ? withView(deps.store, (storeView) => finalizedHeadFor(body, storeView, served(storeView).position))
    : undefined
  const rejection = failAll(body, refusal)
  if (head === undefined) return rejection

  const { signal, minBlock = 0, callerKey, untilMs } = request
  const pinned = { head, signal, minBlock, callerKey, untilMs }
  return Promise.resolve(runner.run(body, pinned, false)).then((outcome) => {
    if (outcome.kind !== 'responded') return rejection

    const { block: _block, verifiedNumber: _verified, ...response } = outcome.response
    const items = response.items.map((item, i) => {
      // Reject a streamed result, because its later pages need this head, which the next commit of the catch-up drops.
      // Reject a call that would be forwarded, because its data may still arrive, such as a snapshot's older blocks.
      if (item.kind !== 'streamed' && item.kind !== 'forward') return item

      if (item.kind === 'streamed') item.stream.cancel()
      return rejection.items[i] as ResponseItem
    })
    return { ...response, items }
  })
}

/**
 * Handles a batch whose first run has not responded synchronously, and runs it again until it responds:
 * - If the replica is `busy`, a direct caller's batch is retried with a backoff, and a gateway gets
 * `overloaded`.
 * - If the store no longer has the head (`notHeld`), the batch restarts at once, a limited number of times.
 * - If a block is not served yet (`tooLow`), or a reorg is being committed (`switching`), a direct caller
 * waits for up to `WAIT_MS_MAX`, and a gateway gets a retryable error.
 */
async function handleAsync(
  body: Calls,
  request: RequestContext,
  {
    first,
    runner,
    deps,
  }: {
    readonly first: BatchOutcome | Promise<BatchOutcome>
    readonly runner: BatchExecutor
    readonly deps: RpcHandlerDeps
  },
): Promise<RpcHandlerResult> {
  const { clock } = deps
  const untilMs = clock.nowMs() + WAIT_MS_MAX
  // Wait for a block only on behalf of a direct caller. A gateway has fixed the head, so a later one would not help.
  const isDirect = request.head === undefined
  let mayWait = isDirect
  let outcome = await first
  let nextChange: Promise<void> | undefined
  const backoff = new Backoff(BUSY_BACKOFF)

  for (let attempts = 1; ;) {
    if (outcome.kind === 'responded') return outcome.response
    if (outcome.kind === 'late') return failAll(body, TIMED_OUT)

    const leftMs = untilMs - clock.nowMs()
    switch (outcome.kind) {
      case 'busy':
        // A gateway does its own waiting, and tries other replicas meanwhile.
        if (!isDirect) return OVERLOADED

        await clock.sleep(backoff.nextMs(), request.signal)
        if (isLate(request, deps)) return failAll(body, TIMED_OUT)
        break

      case 'notHeld':
        // Retry a gateway's request once. The store may still have its head, if the batch was aborted only because data
        // that it had read was revised or pruned.
        if (!isDirect && attempts > 1) return outcome
        if (attempts === REORG_RESTARTS_MAX) return failAll(body, REORG)
        attempts++
        break

      case 'tooLow':
      case 'switching':
        if (!mayWait) return failAll(body, notReadyError(outcome))

        if (nextChange === undefined) {
          // Subscribe, but run the batch once more before waiting, because the head may have changed in the meantime.
          nextChange = waitForChange(deps, leftMs)
        } else {
          await nextChange
          nextChange = undefined
        }
        break
    }

    mayWait = isDirect && untilMs > clock.nowMs() && !request.signal.aborted
    outcome = await runner.run(body, request, mayWait)
  }
}

function isLate({ untilMs }: RequestContext, { clock }: RpcHandlerDeps): boolean {
  return untilMs !== undefined && clock.nowMs() >= untilMs
}

/** Returns a response in which every valid call fails with the same error. */
function failAll({ batch, items }: Calls, why: RpcError | Retry): RpcResponse {
  const respond = (call: Call) => ('cause' in why ? retryLater(call, why) : failure(call, why))
  return {
    batch,
    items: items.map((item) =>
      item.kind === 'call' ? respond(item.call).item : { kind: 'responded', json: item.json },
    ),
  }
}

function notReadyError(outcome: Extract<BatchOutcome, { kind: 'tooLow' | 'switching' }>): Retry {
  return outcome.kind === 'tooLow' ? notYetServed(outcome.number) : REORG
}

const REORG: Retry = { cause: 'left', error: retryError('reorg') }
const SUSPECT_STATE: Retry = { cause: 'left', error: retryError('suspect_state') }

function readsState({ items }: Calls): boolean {
  return items.some((item) => item.kind === 'call' && covers(partReadBy(item.call.method), 'state'))
}

function catchingUp(sharedStatus: SharedStatus): Retry {
  const detail = `at feed position ${sharedStatus.applied()} of ${sharedStatus.feedEnd()}`
  return { cause: 'early', error: retryError('catching_up', detail) }
}

/** Resolves at the next change of the store or the shared status, or after `withinMs`. */
function waitForChange({ onceChanged, clock }: RpcHandlerDeps, withinMs: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const timer = clock.after(withinMs, () => {
    unsubscribe()
    resolve()
  })
  const unsubscribe = onceChanged(() => {
    timer.cancel()
    resolve()
  })
  return promise
}
