/**
 * The gateway's JSON-RPC entry point for HTTP and WebSockets. Each request is subject to a timeout, a size
 * limit and admission control before it is dispatched. The time that it waits in queues counts towards
 * its timeout.
 */
import { andThen } from '#base/lib/maybe-promise.ts'
import type { BodyHandler, SocketResponse } from '#ethereum/rpc/server/response-texts.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock } from '#base/io/clock.ts'
import type { HttpHandler, HttpRequest } from '#base/io/net/http.ts'
import type { ScrapableMeter } from '#base/io/meter.ts'
import { CODE, errorText, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { Span, Tracer } from '#base/telemetry/tracing/tracer.ts'
import {
  handleHttp,
  createResponseRenderer,
  json,
  type Endpoints,
  type RpcHttpResponse,
  withHeader,
} from '#ethereum/rpc/server/http.ts'
import { AdmittedRequest } from '#gateway/auth/caller.ts'
import type { Admission, AdmissionRequest } from './admission.ts'
import { type Calls, failure, isSettled, readCalls, type Settled } from '#gateway/calls/calls.ts'
import { type MethodScan, scanMethods } from '#gateway/calls/method-scan.ts'
import { toCallSource } from '#gateway/forward/origin.ts'
import { formatSources, SOURCES_HEADER } from '#ethereum/rpc/compare/sources.ts'
import { type Pin, parsePin, type FreshnessChecker } from '#gateway/group/freshness.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { NodeConsumers } from '#gateway/status/node-consumers.ts'
import type { Rate } from '#gateway/status/rate.ts'
import type { UsageSampler } from '#gateway/routing/usage-sampler.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { RequestLimits } from './batch-execution.ts'
import type { DispatchResult, Dispatcher } from './dispatcher.ts'
import type { Shutdown } from './shutdown.ts'
import type { Health } from '#gateway/status/health.ts'
import { spanNameOf } from '#cluster/link/traced.ts'
import { withoutCalls } from '#cluster/link/without-calls.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { CallMetrics } from './call-metrics.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { exceeds, lowestLimit } from '#ethereum/chain/client-settings.ts'

const SERVED = { outcome: 'served' } as const
const UNAVAILABLE = { outcome: 'unavailable' } as const
const OVERLOADED = { outcome: 'overloaded' } as const
const EXPLANATION_CHARACTERS_MAX = 2_000

export interface RpcHandlerDeps {
  /** Rewrites the body of an HTTP request before it is read. A WebSocket's session does so itself. */
  readonly rewrite?: ((body: Uint8Array) => Uint8Array) | undefined
  readonly settings: () => GatewayEnforced
  /** Enforces the freshness that a request demands with `X-Session` or `X-Max-Lag`, which is called its pin. */
  readonly pins: FreshnessChecker
  readonly dispatcher: Dispatcher
  readonly admission: Admission
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly calls: CallMetrics
  readonly consumers: NodeConsumers
  readonly meter: ScrapableMeter
  /** Counts all requests. */
  readonly rate: Rate
  /** Counts the requests that were rejected, timed out or must be retried. */
  readonly failures: Rate
  /** Samples the methods and contracts that callers request. */
  readonly topics: UsageSampler
  readonly callerKeyOf: (request: HttpRequest) => CallerKey
  /** Returns the condition that responses report to callers, if there is one. */
  readonly condition?: () => string | undefined
  readonly health: Pick<Health, 'ready'>
  readonly shutdown: Shutdown
  /** Returns the status, with the current totals of all workers of the gateway. */
  readonly freshStatus: () => Promise<GatewayStatus>
  readonly tracer?: Tracer | undefined
}

const TOO_MANY = retryError('gateway_busy', 'the queue for --max-in-flight is full')
const TOO_OLD = retryError('head_too_old')

export interface RpcHandler {
  readonly http: HttpHandler
  readonly socket: BodyHandler
}

export function createRpcHandler(
  options: { readonly bodyBytesMax: number; readonly requestTimeMaxMs: number },
  deps: RpcHandlerDeps,
): RpcHandler {
  const run = createDispatch(options.requestTimeMaxMs, deps)
  const dispatch: Dispatch = (input, request, finish) =>
    deps.shutdown.track(
      () => run(input, request, finish),
      input.body,
      (result) => finish(result, request.caller),
    )

  const status = async (): Promise<RpcHttpResponse> =>
    json(200, JSON.stringify(withoutCalls(await deps.freshStatus())))
  const pages: Endpoints<HttpRequest> = {
    post: createPostHandler(dispatch, deps),
    ready: (request) => deps.health.ready(request),
    metrics: () => deps.meter.render(),
    more: { '/status': status },
  }

  return {
    http: (request) => handleHttp(request, options.bodyBytesMax, pages),
    socket(body, caller: Caller) {
      deps.rate.count()
      const input = readInput(body, caller.sizes, deps)
      return typeof input === 'string'
        ? toSocketResponse(input)
        : dispatch(input, { minBlock: 0, caller }, toSocketResponse)
    },
  }
}

/**
 * Prepares a request body, which is a single call or a batch. If it has only reads for replicas, it is just
 * scanned for its method names, and otherwise it is parsed. Returns the error response if it is invalid, or
 * has too many calls.
 *
 * @param ofKey the size limits of the caller's API key
 */
function readInput(
  body: Uint8Array,
  ofKey: Caller['sizes'],
  deps: RpcHandlerDeps,
): MethodScan | Calls | string {
  const { batchRequestLimit } = deps.settings()

  // Always parse the body if the API key has size limits. The scan only searches for method names and
  // validates nothing, so a crafted body could evade them.
  if (ofKey?.batchCalls || ofKey?.rangeBlocks)
    return readCalls(body, lowestLimit([batchRequestLimit, ofKey.batchCalls ?? 0]))

  const scan = scanMethods(body)
  if (scan === undefined || exceeds(scan.count, batchRequestLimit)) return readCalls(body, batchRequestLimit)
  return scan
}

type PinnedCaller = Caller &
  Pick<HttpRequest, 'waitedMs' | 'releaseBody'> & { readonly pin?: Pin | undefined }

/** Converts the result of a dispatch into the response for HTTP or for a WebSocket. */
type Finish<T> = (result: DispatchResult | string, caller: PinnedCaller) => T

function toSocketResponse(result: DispatchResult | string): SocketResponse {
  return typeof result === 'string' ? { jsons: [result] } : result
}

/**
 * Admits and dispatches one body, and returns synchronously if nothing has to wait. `finish` is a callback because
 * chaining it would cost another promise.
 */
type Dispatch = <T>(
  input: MethodScan | Calls,
  request: { readonly minBlock: number; readonly caller: PinnedCaller },
  finish: Finish<T>,
) => T | Promise<T>

interface TimedRequest extends RequestLimits, Pick<AdmissionRequest, 'bodyBytes'> {
  readonly startMs: number
  readonly caller: PinnedCaller
}

function createDispatch(timeMaxMs: number, deps: RpcHandlerDeps): Dispatch {
  const { clock, dispatcher, admission } = deps

  /** Dispatches an admitted body, and releases its slot when that has ended. */
  const serve = <T>(input: MethodScan | Calls, request: TimedRequest, finish: Finish<T>): T | Promise<T> => {
    const { caller } = request
    const onResult = (result: DispatchResult | string): T => {
      admission.release(request)
      return finish(record({ input, request, isAdmitted: true }, result, deps), caller)
    }
    const onError = (error: unknown): never => {
      admission.release(request)
      throw error
    }

    let result: ReturnType<Dispatcher['dispatch']>
    try {
      const { pin } = caller
      result =
        pin === undefined
          ? dispatcher.dispatch(input, request)
          : dispatchPinned(input, { ...request, pin }, deps)
    } catch (error) {
      return onError(error)
    }
    return result instanceof Promise ? result.then(onResult, onError) : onResult(result)
  }

  return (input, { minBlock, caller }, finish) => {
    const { waitedMs = 0 } = caller
    const startMs = clock.nowMs() - waitedMs
    const request = { minBlock, startMs, untilMs: startMs + timeMaxMs, caller, bodyBytes: input.body.length }
    deps.topics.observe(input.body)

    // A health check bypasses admission control and the wait for a fresher head, because proxies judge a backend by it.
    if (isSyncingCall(input))
      return andThen(dispatcher.dispatch(input, request), (result) =>
        finish(record({ input, request, isAdmitted: true }, result, deps), caller),
      )

    const entry = waitedMs < timeMaxMs ? admission.acquire(request, input.methods) : 'late'
    return andThen(entry, (outcome) => {
      if (outcome === 'admitted') return serve(input, request, finish)

      const rejection = failAll(input, outcome === 'late' ? TIMED_OUT : TOO_MANY)
      return finish(record({ input, request, isAdmitted: false }, rejection, deps), caller)
    })
  }
}

interface EndedRequest {
  readonly input: MethodScan | Calls
  readonly request: TimedRequest
  readonly isAdmitted: boolean
}

/** Records the result of a request in the metrics and statistics, and returns it. */
function record(
  { input, request, isAdmitted }: EndedRequest,
  result: DispatchResult | string,
  deps: RpcHandlerDeps,
): DispatchResult | string {
  const { clock, metrics } = deps
  const { startMs, untilMs, caller } = request

  // Record the latency, and the outcome of each call.
  const endMs = clock.nowMs()
  metrics.requestDuration.observe((endMs - startMs) / 1_000)
  const outcomes = typeof result === 'object' ? result.outcomes : undefined
  const recorded = { startMs, endMs, usage: caller.usage, keyName: caller.keyName, count: input.count }
  for (let i = 0; i < (outcomes ?? input.methods).length; i++)
    deps.calls.record(input.methods[i] ?? '', outcomeAt(result, i), recorded)
  deps.consumers.record(input, outcomes, recorded)

  // Record the outcome of the request as a whole.
  const mustRetry = typeof result === 'object' && result.retryLater
  if (!isAdmitted) metrics.requests.add(1, OVERLOADED)
  else if (typeof result === 'object') metrics.requests.add(1, mustRetry ? UNAVAILABLE : SERVED)
  if (!isAdmitted || endMs >= untilMs || mustRetry) deps.failures.count()
  return result
}

function isSyncingCall(input: MethodScan | Calls): boolean {
  return input.kind === 'calls' && input.count === 1 && input.methods[0] === 'eth_syncing'
}

function outcomeAt(result: DispatchResult | string, index: number): Settled {
  if (typeof result === 'string') return { json: result }
  return result.outcomes?.[index] ?? { json: result.jsons[0] }
}

/** Creates the handler of JSON-RPC over HTTP, which also reads the freshness, tracing and explain headers. */
function createPostHandler(dispatch: Dispatch, deps: RpcHandlerDeps): Endpoints<HttpRequest>['post'] {
  const render = createRenderer(deps)

  const dispatchTraced = async (
    span: Span,
    input: MethodScan | Calls,
    minBlock: number,
    caller: Caller,
  ): Promise<RpcHttpResponse> => {
    const name = spanNameOf(input.body)
    const response = await dispatch(input, { minBlock, caller }, render)

    const { status } = response
    const attributes = { 'rpc.system': 'jsonrpc', 'http.response.status_code': status }
    span.end({ name, failure: status === 200 ? undefined : `HTTP ${status}`, attributes })
    return response
  }

  return (request, minBlock) => {
    deps.rate.count()
    const body = deps.rewrite?.(request.body) ?? request.body
    const input = readInput(body, request instanceof AdmittedRequest ? request.sizes : undefined, deps)
    if (typeof input === 'string') return json(200, input)

    const pin = parsePin(request.headers['x-session'], request.headers['x-max-lag'])
    if (typeof pin === 'string')
      return json(400, errorText('null', { code: CODE.invalidRequest, message: pin }))

    const span = deps.tracer?.begin(request.headers['traceparent'])
    const caller = new HttpCaller(request, deps.callerKeyOf(request), span?.traceparent)
    caller.pin = pin
    const explanation = request.headers['x-drover-explain'] === '1' ? new Explanation() : undefined
    caller.explain = explanation?.add

    const response =
      span === undefined
        ? dispatch(input, { minBlock, caller }, render)
        : dispatchTraced(span, input, minBlock, caller)
    if (explanation === undefined) return response
    return andThen(response, (made) => withHeader(made, 'x-drover-explain', explanation.text()))
  }
}

/** Returns the function that turns the result of a dispatch into an HTTP response with its headers. */
function createRenderer(deps: RpcHandlerDeps): Finish<RpcHttpResponse> {
  const renderResponse = createResponseRenderer(deps.condition, deps.metrics.countRetry)
  return (result, caller) => {
    if (typeof result === 'string') return json(200, result)
    if (result.isBodyUnused) caller.releaseBody?.()

    const { batch, head, verifiedNumber, retryLater, forwarded, jsons, free, sent } = result
    const block = head?.head
    const response = renderResponse({
      batch,
      jsons,
      retry: retryLater,
      forwarded,
      block,
      verifiedNumber,
      isOwnHead: head !== undefined && 'isOwn' in head,
      session: caller.pin && head && deps.pins.sessionAt(head),
      taken: free,
      sent,
    })
    if (caller.explain === undefined || result.outcomes === undefined) return response

    const sources = result.outcomes.map(({ origin }) => toCallSource(origin))
    return withHeader(response, SOURCES_HEADER, formatSources(sources))
  }
}

/** Dispatches a body once the head is as fresh as its pin demands. Calls that all go to masters do not wait. */
async function dispatchPinned(
  input: MethodScan | Calls,
  limits: RequestLimits & { readonly pin: Pin },
  { pins, dispatcher }: RpcHandlerDeps,
): Promise<DispatchResult | string> {
  const isPoolOnly =
    input.kind === 'calls' && input.items.every((item) => isSettled(item) || item.where === 'master')
  if (isPoolOnly || (await pins.waitFor(limits.pin, limits.caller.signal)))
    return dispatcher.dispatch(input, limits)

  // Reject the whole batch, including a transaction in it. ethers requests the head in the same batch, and would
  // otherwise report a failure for a transaction that was sent.
  return failAll(input, TOO_OLD)
}

/** Responds to every valid call of a body with the same error. */
function failAll(input: MethodScan | Calls, error: RpcError): DispatchResult | string {
  const calls = readCalls(input.body)
  if (typeof calls === 'string') return calls

  const rejections = calls.items.map((item) => (isSettled(item) ? item : failure(item, error)).json)
  return {
    batch: calls.batch,
    jsons: rejections.filter((text) => text !== undefined),
    retryLater: error.code === CODE.limit,
    forwarded: false,
  }
}

/**
 * The caller of an HTTP request. Its getters read from the request, which has the settings of an API key only
 * if it came with one, and is then an `AdmittedRequest`.
 */
class HttpCaller implements Caller {
  pin: Pin | undefined
  explain: Caller['explain']
  readonly callerKey: CallerKey
  readonly traceparent: string | undefined
  readonly #request: HttpRequest

  constructor(request: HttpRequest, callerKey: CallerKey, traceparent: string | undefined) {
    this.#request = request
    this.callerKey = callerKey
    this.traceparent = traceparent
  }

  get waitedMs(): number | undefined {
    return this.#request.waitedMs
  }

  get isPrivate(): boolean {
    return this.#request instanceof AdmittedRequest && this.#request.isPrivate
  }

  get sizes(): Caller['sizes'] {
    return this.#request instanceof AdmittedRequest ? this.#request.sizes : undefined
  }

  get forwardLists(): Caller['forwardLists'] {
    return this.#request instanceof AdmittedRequest ? this.#request.forwardLists : undefined
  }

  get surcharge(): Caller['surcharge'] {
    return this.#request instanceof AdmittedRequest ? this.#request.surcharge : undefined
  }

  get keyName(): string | undefined {
    return this.#request instanceof AdmittedRequest ? this.#request.caller.account?.name : undefined
  }

  get usage(): Caller['usage'] {
    return this.#request instanceof AdmittedRequest ? this.#request.caller.account?.usage : undefined
  }

  /** The request's abort signal. It is read on demand, because it is expensive to create. */
  get signal(): AbortSignal {
    return this.#request.signal
  }

  releaseBody(): void {
    this.#request.releaseBody?.()
  }
}

/**
 * Collects the routing steps of one request for the `X-Drover-Explain` response header. Steps identify
 * members by name, never by address.
 */
class Explanation {
  /** The steps so far. A set removes the duplicates that the calls of a batch produce. */
  readonly #steps = new Set<string>()

  readonly add = (step: string): void => {
    this.#steps.add(step)
  }

  text(): string {
    const all = [...this.#steps].join('; ') || 'served by the gateway'
    return all.slice(0, EXPLANATION_CHARACTERS_MAX).replace(/[^ -~]/g, '?')
  }
}
