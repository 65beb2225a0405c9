/** The replica's HTTP handler: serves JSON-RPC and the health and metrics endpoints. */
import { assert } from '#base/lib/assert.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { HttpHandler, HttpRequest } from '#base/io/net/http.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RpcResponse, ResponseItem, ResponseText } from '#ethereum/rpc/server/response.ts'
import { CODE, errorText } from '#ethereum/rpc/server/errors.ts'
import {
  handleHttp,
  readyResponse,
  type ResponseRenderer,
  createResponseRenderer,
  json,
  text,
  type Endpoints,
  type RpcHttpResponse,
  type PublicCondition,
} from '#ethereum/rpc/server/http.ts'
import type { RequestContext } from '#replica/rpc/batch/batch.ts'
import type { RpcHandlerResult, RpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import type { RenderMetrics } from '#base/io/meter.ts'
import type { RetryCounter } from '#ethereum/rpc/server/retry-metrics.ts'

export interface ReplicaHttpDeps {
  readonly rpcHandler: RpcHandler
  readonly log: Logger
  /** Identifies the caller. If absent, all requests count as coming from one caller. */
  readonly callerKeyOf?: (request: HttpRequest) => CallerKey
  /**
   * Returns the deadline of a request that has already waited this long for admission. If absent, there is no
   * deadline.
   */
  readonly deadlineOf?: (waitedMs?: number) => number
  /** Returns why the replica is not ready, or undefined if it is. */
  readonly notReadyReason: () => string | undefined
  /** Returns true while `/ready?state=full` must fail. */
  readonly awaitsState?: () => boolean
  readonly condition?: PublicCondition
  readonly countRetry?: RetryCounter
  /** Renders the metrics in Prometheus text format. */
  readonly metrics: RenderMetrics
}

/** Creates the HTTP handler for a replica's own port. */
export function createReplicaHttpHandler({
  rpcHandler,
  log,
  callerKeyOf,
  deadlineOf,
  notReadyReason,
  awaitsState,
  condition,
  countRetry,
  metrics,
}: ReplicaHttpDeps): HttpHandler {
  const renderResponse = createResponseRenderer(condition, countRetry)
  const contextOf = (request: HttpRequest, minBlock: number): RequestContext =>
    new HttpRequestContext(request, {
      minBlock,
      callerKey: callerKeyOf?.(request),
      untilMs: deadlineOf?.(request.waitedMs),
    })

  const endpoints: Endpoints<HttpRequest> = {
    post: (request, minBlock) =>
      post(request, contextOf(request, minBlock), { rpcHandler, log, renderResponse }),
    ready({ target }) {
      const state = /[?&]state=([^&]*)/.exec(target)?.[1]
      if (state !== undefined && state !== 'full') return text(400, 'state must be full')

      const lacksFullState = state === 'full' && awaitsState?.()
      const incomplete = lacksFullState ? 'this replica does not have the full state yet' : undefined
      return readyResponse(notReadyReason() ?? incomplete, condition?.())
    },
    metrics,
  }

  return (request) => handleHttp(request, undefined, endpoints)
}

type PostDeps = Pick<ReplicaHttpDeps, 'rpcHandler' | 'log'> & { readonly renderResponse: ResponseRenderer }

/** Handles a JSON-RPC POST. Returns synchronously if the RPC handler does. */
function post(
  request: HttpRequest,
  context: RequestContext,
  { rpcHandler, log, renderResponse }: PostDeps,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const failed = (error: unknown): RpcHttpResponse => {
    // A store read error or a bug fails only this request, and is logged unless the request was aborted.
    if (!request.signal.aborted)
      log.error('a request failed', { error: messageOf(error), code: faultCode(error) })
    return json(500, errorText('null', { code: CODE.internal, message: 'internal error' }))
  }

  try {
    const response = rpcHandler.handle(request.body, context)
    request.releaseBody?.() // the handler has copied the body if it still needs it

    if (response instanceof Promise)
      return response.then((later) => render(later, renderResponse)).catch(failed)
    return render(response, renderResponse)
  } catch (error) {
    return failed(error)
  }
}

class HttpRequestContext implements RequestContext {
  readonly minBlock: number
  readonly callerKey: CallerKey
  readonly untilMs: number | undefined
  readonly #request: HttpRequest

  constructor(
    request: HttpRequest,
    { minBlock, callerKey, untilMs }: Pick<HttpRequestContext, 'minBlock' | 'callerKey' | 'untilMs'>,
  ) {
    this.callerKey = callerKey
    this.untilMs = untilMs
    this.#request = request
    this.minBlock = minBlock
  }

  /**
   * The request's abort signal. It is a getter, because the HTTP server may create the signal only on first
   * use.
   */
  get signal(): AbortSignal {
    return this.#request.signal
  }
}

function textOf(item: Exclude<ResponseItem, { kind: 'silent' }>): ResponseText {
  switch (item.kind) {
    case 'forward':
      return item.otherwise
    case 'encoded':
      return item.parts
    case 'streamed':
      return item.stream
    default:
      return item.json
  }
}

/** Returns the JSON-RPC response objects, skipping notifications. */
export function responseTexts({ items }: Pick<RpcResponse, 'items'>): ResponseText[] {
  // Use a loop, because `flatMap` would add about 3 % to the cost of a whole request.
  const texts: ResponseText[] = []
  for (const item of items) if (item.kind !== 'silent') texts.push(textOf(item))
  return texts
}

function render(response: RpcHandlerResult, renderResponse: ResponseRenderer): RpcHttpResponse {
  assert(
    !('kind' in response),
    'only gateway requests, which specify a head, are redirected to another replica',
  )

  const { batch, items, block, verifiedNumber, free } = response
  const jsons = responseTexts(response)
  const retry = jsons.length > 0 && items.every(({ kind }) => kind === 'retry' || kind === 'silent')
  return renderResponse({ batch, jsons, retry, block, verifiedNumber, taken: free })
}
