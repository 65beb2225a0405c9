/** A replica's own HTTP port: JSON-RPC from its answerer, and the pages for operators. */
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
  /** Without it, all requests count as those of one client. */
  readonly clientOf?: (request: HttpRequest) => ClientKey
  /** Undefined if it is ready. */
  readonly whyNotReady: () => string | undefined
  readonly condition?: ShownCondition
  /** Prometheus text. */
  readonly metrics: RenderMetrics
}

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

/** Synchronous if the answerer is. */
function post(
  request: HttpRequest,
  context: RequestContext,
  { answerer, log, renderAnswer }: PostParts,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const failed = (thrown: unknown): RpcHttpResponse => {
    // The store cannot be read, or this is a bug: one request ends, and the error is logged. An aborted request needs no answer.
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

/** The response objects, without notifications. */
export function textsIn({ items }: Pick<Answer, 'items'>): ResponseText[] {
  const texts: ResponseText[] = [] // flatMap costs a thirtieth of a whole request
  for (const item of items) if (item.kind !== 'silent') texts.push(textOf(item))
  return texts
}

function render(answer: Answered, renderAnswer: AnswerRenderer): RpcHttpResponse {
  assert(!('kind' in answer), 'only a gateway, which names a head, is told to ask elsewhere')
  const { batch, items, block, verifiedNumber, free } = answer
  const jsons = textsIn(answer)
  const retry = jsons.length > 0 && items.every(({ kind }) => kind === 'retry' || kind === 'silent')
  return renderAnswer({ batch, jsons, retry, block, verifiedNumber, taken: free })
}
