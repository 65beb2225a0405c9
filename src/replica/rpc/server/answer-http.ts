/** The replica's HTTP handler: serves JSON-RPC and the health and metrics endpoints. */
import { assert } from '#lib/assert.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { HttpHandler, HttpRequest } from '#io/net/http.ts'
import type { Logger } from '#io/logger.ts'
import type { Answer, AnswerItem, ResponseText } from '#rpc/answer.ts'
import { CODE, errorText } from '#rpc/errors.ts'
import {
  answerHttp,
  type AnswerRenderer,
  createAnswerRenderer,
  json,
  type Pages,
  type RpcHttpResponse,
  type ShownCondition,
} from '#rpc/http.ts'
import type { RequestContext } from '#replica/rpc/batch/answer-body.ts'
import type { Answered, Answerer } from '#replica/rpc/batch/answerer.ts'
import type { RenderMetrics } from '#io/meter.ts'

export interface AnswerHttpParts {
  readonly answerer: Answerer
  readonly log: Logger
  /** Identifies the caller. If absent, all requests count as coming from one caller. */
  readonly clientOf?: (request: HttpRequest) => ClientKey
  /** Returns why the replica is not ready, or undefined if it is. */
  readonly whyNotReady: () => string | undefined
  readonly condition?: ShownCondition
  /** Renders the metrics in Prometheus text format. */
  readonly metrics: RenderMetrics
}

/** Creates the HTTP handler for a replica's own port. */
export function createAnswerHttp({
  answerer,
  log,
  clientOf,
  whyNotReady,
  condition,
  metrics,
}: AnswerHttpParts): HttpHandler {
  const renderAnswer = createAnswerRenderer(condition)
  const pages: Pages<HttpRequest> = {
    post: (request, minBlock) =>
      post(request, new UserContext(request, minBlock, clientOf?.(request)), { answerer, log, renderAnswer }),
    isReady: () => whyNotReady() === undefined,
    get notReady() {
      return whyNotReady() ?? ''
    },
    metrics,
    condition,
  }
  return (request) => answerHttp(request, undefined, pages)
}

type PostParts = Pick<AnswerHttpParts, 'answerer' | 'log'> & { readonly renderAnswer: AnswerRenderer }

/** Handles a JSON-RPC POST. Returns synchronously if the RPC handler does. */
function post(
  request: HttpRequest,
  context: RequestContext,
  { answerer, log, renderAnswer }: PostParts,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const failed = (thrown: unknown): RpcHttpResponse => {
    // A store read error or a bug fails only this request, and is logged unless the request was aborted.
    if (!request.signal.aborted)
      log.error('a request failed', { error: messageOf(thrown), code: faultCode(thrown) })
    return json(500, errorText('null', { code: CODE.internal, message: 'internal error' }))
  }
  try {
    const answer = answerer.answer(request.body, context)
    return answer instanceof Promise
      ? answer.then((later) => render(later, renderAnswer)).catch(failed)
      : render(answer, renderAnswer)
  } catch (thrown) {
    return failed(thrown)
  }
}

class UserContext implements RequestContext {
  readonly minBlock: number
  readonly client: ClientKey
  readonly #request: HttpRequest

  constructor(request: HttpRequest, minBlock: number, client: ClientKey) {
    this.client = client
    this.#request = request
    this.minBlock = minBlock
  }

  /** A getter, because a server may create the signal on first use. */
  get signal(): AbortSignal {
    return this.#request.signal
  }
}

function textOf(item: Exclude<AnswerItem, { kind: 'silent' }>): ResponseText {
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
export function textsIn({ items }: Pick<Answer, 'items'>): ResponseText[] {
  const texts: ResponseText[] = [] // flatMap costs a thirtieth of a whole request
  for (const item of items) if (item.kind !== 'silent') texts.push(textOf(item))
  return texts
}

function render(answer: Answered, renderAnswer: AnswerRenderer): RpcHttpResponse {
  assert(
    !('kind' in answer),
    'only gateway requests, which specify a head, are redirected to another replica',
  )
  const { batch, items, block, verifiedNumber, free } = answer
  const jsons = textsIn(answer)
  const retry = jsons.length > 0 && items.every(({ kind }) => kind === 'retry' || kind === 'silent')
  return renderAnswer({ batch, jsons, retry, block, verifiedNumber, taken: free })
}
