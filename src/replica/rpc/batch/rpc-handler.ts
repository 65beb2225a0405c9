/**
 * The replica's JSON-RPC handler: serves the request bodies of gateways from the store.
 *
 * A request is served at exactly the head that it specifies, or not at all. A call that needs a node is marked for
 * forwarding, and unknown data is never reported as absent. The handler waits neither for a block nor for capacity,
 * because the gateway does that, and may try another replica meanwhile.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import type { StoreView } from '#store/store-view.ts'
import { failure, type Retry, retryLater } from '#replica/rpc/call/run-call.ts'
import { createServedHeads } from '#replica/rpc/view/served-heads.ts'
import { withView } from '#store/store.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { type Body, type Call, readBody } from '#ethereum/rpc/server/envelope.ts'
import type { CallOptions } from '#replica/rpc/call/run-call.ts'
import type { BatchDeps, BatchOutcome, Calls, RequestContext } from './batch.ts'
import { createBatchExecutor } from './batch-executor.ts'
import { TurnBudget } from './turn-budget.ts'

export type RpcHandlerOptions = CallOptions

export type RpcHandlerDeps = BatchDeps

export interface RpcHandler {
  /**
   * Handles a JSON-RPC request body. Returns synchronously if there is nothing to wait for. `body` is only borrowed.
   *
   * @throws the signal's reason if a long batch is aborted
   */
  handle(body: Uint8Array, request: RequestContext): RpcHandlerResult | Promise<RpcHandlerResult>
  /** Returns the heads to serve from a view, with the feed position that decided them. */
  served(storeView: StoreView): HeadContext
  /** Returns the heads of the store's latest commit. */
  head(): HeadContext
  /** Returns the settings in effect. */
  settings(): RpcSettings
  /** Ends the read transaction that is kept open for later requests. Call it before closing the store. */
  releaseIdleView(): void
}

/** After `notHeld` or `overloaded`, a gateway tries another replica, or this one again. */
export type RpcHandlerResult = RpcResponse | { readonly kind: 'notHeld' | 'overloaded' }

/** A longer body counts as heavy, whatever its methods are. This is a batch of about 15 balances. */
const SHORT_BODY_BYTES_MAX = 2_048

const OVERLOADED: RpcHandlerResult = { kind: 'overloaded' }
const REORG: Retry = { cause: 'left', error: retryError('reorg') }

/** Creates the JSON-RPC handler of one RPC thread. */
export function createRpcHandler(options: RpcHandlerOptions, deps: RpcHandlerDeps): RpcHandler {
  const served = createServedHeads()
  const runner = createBatchExecutor(options, deps)
  const { sharedStatus, clock, nextTurn, limitsTurns = true } = deps
  // Without `nextTurn` there is no event loop to share.
  const turns = nextTurn && limitsTurns ? new TurnBudget({ clock, nextTurn }) : undefined

  const serve = (body: Body, request: RequestContext): RpcHandlerResult | Promise<RpcHandlerResult> => {
    if (body.kind === 'rejected') return { batch: false, items: [{ kind: 'responded', json: body.json }] }
    if (isLate(request, deps)) return failAll(body, TIMED_OUT)

    // Refuse gateways that have other replicas until this one has caught up. The gateway of its own port reads
    // finalized blocks meanwhile.
    if (!sharedStatus.isReady() && !request.isOnlySource)
      return failAll(body, { cause: 'early', error: catchingUp(sharedStatus) })

    // A portable call may first have to wait for its call profile.
    const run = () => runner.run(body, request)
    const first = runner.awaitProfile(body, request)?.then(run) ?? run()
    if (!(first instanceof Promise) && first.kind === 'responded') return first.response

    // Repeat the batch once if its head is not held. The store may still have that head, if the batch was aborted
    // only because data that it had read was revised or pruned.
    return Promise.resolve(first).then(async (outcome) =>
      resultOf(outcome.kind === 'notHeld' ? await run() : outcome, body),
    )
  }

  return {
    served,
    head: () => withView({ view: runner.acquireView }, served),
    settings: () => runner.currentSettings().settings,
    releaseIdleView: runner.releaseIdleView,
    handle(bytes, request) {
      if (turns === undefined) return serve(read(bytes), request)

      // Queue a long body before it is parsed. Its objects would otherwise outlive the young generation while it waits.
      if (bytes.length > SHORT_BODY_BYTES_MAX) {
        const kept = turns.hasTime() ? bytes : new Uint8Array(bytes)
        return turns.run(request, () => serve(read(kept), request))
      }

      const body = read(bytes)
      return isLight(body) ? serve(body, request) : turns.run(request, () => serve(body, request))
    },
  }
}

/**
 * Parses a body without a limit on a batch's length. A gateway has applied that to its own callers, and the batches that it
 * builds for itself may be longer.
 */
function read(bytes: Uint8Array): Body {
  return readBody(bytes, 0)
}

/** Returns true if no call of a body reads more than one block or account. */
function isLight(body: Body): boolean {
  if (body.kind === 'rejected') return true
  return body.items.every((item) => item.kind !== 'call' || methodOf(item.call.method)?.costClass === 'light')
}

function resultOf(outcome: BatchOutcome, body: Calls): RpcHandlerResult {
  switch (outcome.kind) {
    case 'responded':
      return outcome.response
    case 'late':
      return failAll(body, TIMED_OUT)
    case 'busy':
      return OVERLOADED
    case 'notHeld':
      return outcome
    case 'switching':
      return failAll(body, REORG)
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

/** Returns the error of a replica that has not reached the end of the feed. */
export function catchingUp(sharedStatus: SharedStatus): RpcError {
  return retryError('catching_up', `at feed position ${sharedStatus.applied()} of ${sharedStatus.feedEnd()}`)
}
