/**
 * JSON-RPC dispatcher: splits a request *body*, which is a single call or a batch, by the role that serves
 * each call, and merges the responses in call order. Calls for replicas are sent as one sub-batch that is
 * read at one served head, calls for masters are forwarded one by one, and the gateway serves a few itself.
 * batch-order.ts decides when each call runs.
 *
 * A body arrives either parsed (`Calls`) or only *scanned* for its method names (`MethodScan`). A scanned
 * body has only reads for replicas, and is usually never parsed here.
 *
 * A batch is read at one block (P8 in docs/internals/promises.md), ids are returned exactly as written, and an object
 * whose existence is unknown is never reported as absent (P4).
 */
import { andThen } from '#base/lib/maybe-promise.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { type ResponseText, textOf } from '#ethereum/rpc/server/response.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import {
  applyPolicy,
  type Call,
  type Calls,
  isSettled,
  mapInChunks,
  readCalls,
  type Settled,
} from '#gateway/calls/calls.ts'
import { createFilterLogsRewriter, readsFilterLogs } from '#gateway/filters/filter-methods.ts'
import { deniesServedMethod } from '#gateway/calls/policy.ts'
import type { MethodScan } from '#gateway/calls/method-scan.ts'
import { mergeRequirements, type Requirements, requirementsOf } from '#gateway/routing/requirements.ts'
import type { RouteResult } from '#gateway/routing/router.ts'
import {
  type BatchDeps,
  BatchExecution,
  nodeMayHaveReceipt,
  prefersNode,
  type RequestLimits,
  result,
  validateLocalCall,
} from './batch-execution.ts'
import { deniedBy, mayDeny, type NodeHead } from '#gateway/forward/node-head.ts'
import { originOfItem } from '#gateway/forward/origin.ts'
import { OwnCalls } from '#gateway/routing/own-calls.ts'
import { runInOrder } from './batch-order.ts'
import { limitRanges, queriesRange } from '#gateway/auth/key-limits.ts'
import type { ResponseCache } from '#gateway/cache/cache.ts'
import { exceedsLink, limitToLink } from './link-size.ts'
import { mayBeListed } from '#gateway/forward/prefer-node.ts'

/** The response objects in the order of the calls, without the notifications. */
export interface DispatchResult {
  readonly batch: boolean
  readonly jsons: readonly ResponseText[]
  /** The outcome of each item, for metrics. If absent, the gateway answered all of them like the first. */
  readonly outcomes?: readonly Settled[]
  /** True if every call failed with an error that callers should retry. */
  readonly retryLater: boolean
  readonly forwarded: BatchExecution['forwarded']
  readonly head?: HeadContext | undefined
  /** The block up to which every block is proven. */
  readonly verifiedNumber?: number | undefined
  /** Releases the buffers of the responses. Call it after they have been read. */
  readonly free?: (() => void) | undefined
  /** Call it after the responses were written to the caller's connection, and only then. */
  readonly sent?: (() => void) | undefined
  /**
   * True if nothing refers to the request's body any more, so that its buffer may be reused. That is certain
   * only if the body was sent once and a replica has responded. If it was also sent to another replica, that
   * link may still be writing it.
   */
  readonly isBodyUnused?: boolean
}

export interface DispatcherDeps extends BatchDeps {
  /** Undefined if responses are not cached. */
  readonly cache: Pick<ResponseCache, 'route'> | undefined
  /**
   * Checks "not found" responses against the nodes' head. Undefined if the dispatcher reads only finalized
   * blocks.
   */
  readonly nodeHead: NodeHead | undefined
}

export interface Dispatcher {
  /** Serves one body. A string result is the response to a body without valid calls. */
  dispatch(
    input: MethodScan | Calls,
    limits: RequestLimits,
  ): DispatchResult | string | Promise<DispatchResult | string>
}

export function createDispatcher(deps: DispatcherDeps): Dispatcher {
  return {
    dispatch(input, limits) {
      const isRestricted = deniesServedMethod(deps.options) || deniesServedMethod(limits.caller.forwardLists)
      if (input.kind === 'calls') {
        const immediate = isRestricted ? undefined : serveAtOnce(deps, input, limits)
        return immediate ?? dispatchCalls(deps, input, { limits })
      }

      // The body was only scanned for its method names. Parse it if any call may need a decision of its own:
      // its method may be denied, listed in `--prefer-node` or known to differ, a dev node such as anvil may
      // correct its result, or it may read a part of the chain that no replica stores (`lacksPart`).
      const mayPreferNode = input.methods.some(
        (method) => mayBeListed(method, deps.preferNode()) || deps.findings?.mayCover(method),
      )
      const needsParsing =
        isRestricted || mayPreferNode || deps.devNodeOverride.isActive() || deps.sources.coverage.lacksPart
      if (needsParsing || exceedsLink(input)) return parseAndDispatch(deps, input, { limits })

      // Fast path: send the body to a replica unparsed, and parse it only if the response cannot be passed through.
      const finish = (routed: RouteResult): DispatchResult | string | Promise<DispatchResult> => {
        const passed = confirmsScan(routed) ? passThrough(deps, input, routed) : undefined
        return passed ?? parseAndDispatch(deps, input, { limits, early: routed })
      }
      const options = routeOptions(limits, input.needs)
      const routed = deps.cache?.route(input, options) ?? deps.sources.router.route(input.body, options)
      return andThen(routed, finish)
    },
  }
}

/**
 * Fast path for a single `eth_blockNumber` or `eth_chainId`, which libraries send all the time. Applies only if the
 * result is available without waiting.
 */
function serveAtOnce(
  deps: DispatcherDeps,
  { batch, items: [call] }: Calls,
  limits: RequestLimits,
): DispatchResult | undefined {
  if (batch || call === undefined || isSettled(call) || call.where !== 'gateway') return undefined

  const identity = deps.links.identity()
  if (identity === undefined) return undefined

  const head = call.method === 'eth_blockNumber' ? deps.sources.router.boundNow(limits) : undefined
  const value = call.method === 'eth_chainId' ? BigInt(identity.chainId) : head?.head.number
  if (value === undefined) return undefined

  const rejected = validateLocalCall(call, limits)
  const { json, retryLater = false } = rejected ?? result(call, value)
  const jsons = json === undefined ? [] : [json]
  return { batch, jsons, retryLater, forwarded: false, head: rejected ? undefined : head }
}

/**
 * Returns true if a replica's response is consistent with the scan of the body. It is not if the replica has
 * found no calls, or a method that it does not serve. The scan has then mistaken another name for the method,
 * such as the first of two `method` fields.
 */
function confirmsScan(routed: RouteResult): boolean {
  if (routed.kind !== 'response' || routed.response.block === undefined) return false
  return !routed.response.items.some(
    (item) => item.kind === 'responded' && errorCodeIn(item.json) === CODE.methodNotFound,
  )
}

function parseAndDispatch(
  deps: DispatcherDeps,
  { body }: MethodScan,
  options: DispatchOptions,
): Promise<DispatchResult> | string {
  const calls = readCalls(body, deps.sources.settings().batchRequestLimit)
  return typeof calls === 'string' ? calls : dispatchCalls(deps, calls, options)
}

interface DispatchOptions {
  readonly limits: RequestLimits
  /** The routing result, if the whole body was already sent to a replica. */
  readonly early?: RouteResult
}

/**
 * Rejects the calls that the operator or the API key does not allow. Then sends the calls to one replica if
 * all are reads, or else each to its own role.
 */
async function dispatchCalls(
  deps: DispatcherDeps,
  given: Calls,
  { limits, early }: DispatchOptions,
): Promise<DispatchResult> {
  let calls = applyPolicy(given, [deps.options, limits.caller.forwardLists ?? {}], deps.sources.coverage)

  // Rewrite each `eth_getFilterLogs` as an `eth_getLogs`, and start over with the new body.
  if (calls.items.some(readsFilterLogs))
    return dispatchCalls(deps, await withLogCalls(deps, calls, limits), { limits })

  if (exceedsLink(calls)) calls = limitToLink(calls)

  // Apply the API key's limit on block ranges, which needs the head to resolve tags.
  if (limits.caller.sizes?.rangeBlocks && calls.items.some(queriesRange)) {
    const head = await deps.sources.router.head(0, limits.caller, limits.untilMs)
    calls = limitRanges(calls, limits.caller.sizes.rangeBlocks, {
      head,
      traceFormat: deps.sources.settings().traceFormat,
    })
  }

  const toReplicas = calls.items.filter((item): item is Call => !isSettled(item) && item.where === 'replica')
  if (toReplicas.length < calls.items.length) return dispatchEach(deps, calls, { limits })

  // Do not pass the responses through if they must first be compared with those of a dev node.
  const needsDevNode = toReplicas.some(deps.devNodeOverride.isActive)
  const routed = early ?? (await routeCalls(deps, { ...calls, toReplicas }, limits))
  const passed = needsDevNode ? undefined : passThrough(deps, calls, routed)
  return passed ?? dispatchEach(deps, calls, { limits, early: routed })
}

/** Binds a body of reads to a head, and sends it to a replica unless one of its calls prefers a node. */
async function routeCalls(
  deps: DispatcherDeps,
  { body, toReplicas }: { readonly body: Uint8Array; readonly toReplicas: readonly Call[] },
  limits: RequestLimits,
): Promise<RouteResult> {
  const { devNodeOverride } = deps
  const { router } = deps.sources

  // With a dev node such as anvil, wait until its newest block is served, and use that as `minBlock`.
  // WebSocket messages that arrive together normally share one head, and `minBlock` also overrides that if it
  // is older.
  const needsDevNode = toReplicas.some(devNodeOverride.isActive)
  const newest = needsDevNode ? await devNodeOverride.waitForDevNodeHead(toReplicas, limits) : 0

  // If one of the calls prefers a node or is known to differ, only bind the body to a head. Its calls are then
  // routed one by one.
  if (toReplicas.some((call) => prefersNode(call, deps) || deps.findings?.covers(call))) {
    const head = await router.head(Math.max(newest, limits.minBlock), limits.caller, limits.untilMs)
    if (head === undefined) return { kind: 'unavailable' }
    return { kind: 'standIn', head, silences: [], failures: [] }
  }

  const withMinBlock = newest > limits.minBlock ? { ...limits, minBlock: newest } : limits
  return router.route(body, optionsFor(toReplicas, withMinBlock))
}

/** Replaces each `eth_getFilterLogs` of a body with an `eth_getLogs` that has the filter's criteria. */
async function withLogCalls(
  { filters, options }: DispatcherDeps,
  calls: Calls,
  limits: RequestLimits,
): Promise<Calls> {
  const logCallOf = createFilterLogsRewriter({ ...limits, filters }, options.bodyBytesMax)
  const items = await mapInChunks(calls.items, logCallOf)
  const open = items.filter((item): item is Call => !isSettled(item))
  return { ...calls, items, body: open.length === 0 ? calls.body : bodyOf(open, calls.batch) }
}

function optionsFor(toReplicas: readonly Call[], limits: RequestLimits) {
  return routeOptions(
    limits,
    toReplicas.map(({ method }) => requirementsOf(method)).reduce(mergeRequirements),
  )
}

function routeOptions({ minBlock, untilMs, caller }: RequestLimits, needs: Requirements) {
  return { minBlock, untilMs, caller, needs }
}

/** Returns the replica's responses if all of them can be passed through unchanged, otherwise undefined. */
function passThrough(
  deps: DispatcherDeps,
  input: MethodScan | Calls,
  routed: RouteResult,
): DispatchResult | undefined {
  const { batch, count, methods } = input
  if (routed.kind !== 'response' || routed.response.items.length !== count) return undefined

  const jsons: ResponseText[] = []
  const outcomes: Settled[] = []
  for (const item of routed.response.items) {
    // Give up if a call must be forwarded or retried, or if a node may have a receipt in place of a null.
    if (item.kind === 'forward' || item.kind === 'retry' || nodeMayHaveReceipt(item, deps)) return undefined

    // Do not pass "not found" through if a later block may change it. `mayDeny` recognises such a response by
    // its form, and `deniedBy` checks the call's parameters. A scanned body has none, so any such response
    // counts. The body is then parsed, and this function is called again.
    const json = item.kind === 'silent' ? undefined : textOf(item)
    const i = outcomes.length
    const mayChange =
      mayDeny(methods[i] ?? '', json) &&
      (input.kind !== 'calls' || deniedBy(input.items[i] as Call, json, routed.head))
    if (mayChange) return undefined

    outcomes.push({ json, origin: originOfItem(item, routed.isCached) })
    if (json !== undefined) jsons.push(json)
  }

  const { verifiedNumber, free } = routed.response
  return {
    batch,
    jsons,
    outcomes,
    retryLater: false,
    forwarded: false,
    head: routed.head,
    verifiedNumber,
    free,
    // Only a scanned body counts. A parsed one may have been rewritten, and `wasSentOnce` then says nothing
    // about the original, which may have been sent too.
    isBodyUnused: input.kind === 'scan' && routed.wasSentOnce === true,
  }
}

/** Sends each call to the role that serves it, and merges the responses. */
async function dispatchEach(
  deps: DispatcherDeps,
  calls: Calls,
  { limits: given, early }: DispatchOptions,
): Promise<DispatchResult> {
  // `OwnCalls` counts the body's requests to each node, because those beyond its number of calls are rate-limited.
  const limits = { ...given, ownCalls: new OwnCalls(calls.items.length) }
  const execution = new BatchExecution(calls, limits, deps)

  // Use the response that a replica has already given for the first routing, and send the calls again for
  // later ones.
  let unused = early
  const route = async (toReplicas: readonly Call[]): Promise<RouteResult> => {
    const routed = unused
    unused = undefined
    return routed ?? routeCalls(deps, { body: bodyOf(toReplicas, calls.batch), toReplicas }, limits)
  }

  const { sources, devNodeOverride, nodeHead } = deps

  // Serve the calls. `released` is set if the last responses were held until a newer head was served.
  const { settled, head: released } = await runInOrder(calls.items, {
    execution,
    limits,
    route,
    sources,
    devNodeOverride,
    nodeHead,
  })

  const responses = settled.filter((one) => one.json !== undefined)
  const withSentCallback = settled.filter(({ sent }) => sent !== undefined)
  const { head, verifiedNumber } = await execution.boundTo()
  return {
    batch: calls.batch,
    jsons: responses.map((one) => one.json as ResponseText),
    outcomes: settled,
    retryLater: responses.length > 0 && responses.every((one) => one.retryLater === true),
    forwarded: execution.forwarded,
    head: released ?? head,
    verifiedNumber,
    sent: withSentCallback.length === 0 ? undefined : () => withSentCallback.forEach(({ sent }) => sent?.()),
  }
}
