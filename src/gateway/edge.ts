/**
 * The gateway's JSON-RPC entry point for HTTP and WebSockets. Each request is subject to a timeout, a size
 * limit and admission control before it is dispatched. A request over a limit is rejected with an error code
 * that callers retry.
 */
import type { AnswerBody } from '#rpc/subscriptions/answer-texts.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import type { HttpHandler, HttpRequest } from '#io/net/http.ts'
import type { ScrapableMeter } from '#io/meter.ts'
import { CODE, errorText, type RpcError } from '#rpc/errors.ts'
import type { Span, Tracer } from '#telemetry/tracing/tracer.ts'
import {
  answerHttp,
  createAnswerRenderer,
  json,
  type Pages,
  RETRY_AFTER,
  type RpcHttpResponse,
  withHeader,
} from '#rpc/http.ts'
import { Admitted } from './auth/caller.ts'
import { Explanation } from './routing/explanation.ts'
import type { Admission } from './routing/admission.ts'
import { type Calls, failure, isSettled, readCalls } from './forward/calls.ts'
import { type Glance, glanceAt } from './forward/glance.ts'
import { type Pin, pinIn, type Pins } from './group/pins.ts'
import type { GatewayMetrics } from './metrics.ts'
import type { Rate } from '#gateway/status/rate.ts'
import type { Topics } from './routing/topics.ts'
import type { Asker } from '#link/requests.ts'
import type { Limits } from './run.ts'
import type { Solution, Solver } from './solver.ts'
import { nameOf } from '#link/traced.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'

const SERVED = { outcome: 'served' } as const
const UNAVAILABLE = { outcome: 'unavailable' } as const
const OVERLOADED = { outcome: 'overloaded' } as const

export interface EdgeParts {
  readonly pins: Pins
  readonly solver: Solver
  readonly admission: Admission
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  readonly meter: ScrapableMeter
  readonly rate: Rate
  readonly failures: Rate
  readonly topics: Topics
  readonly clientOf: (request: HttpRequest) => ClientKey
  readonly condition?: () => string | undefined
  readonly isReady: () => boolean
  readonly status: () => GatewayStatus
  readonly tracer: Tracer | undefined
}

const TOO_MANY: RpcError = { code: CODE.limit, message: 'too many requests, try again' }

const TOO_OLD: RpcError = {
  code: CODE.limit,
  message: 'the served head is older than X-Session or X-Max-Lag allows, try again',
}

export interface Edge {
  readonly http: HttpHandler
  readonly socket: AnswerBody
}

export function createEdge(
  options: { readonly bodyBytesMax: number; readonly requestTimeMaxMs: number },
  parts: EdgeParts,
): Edge {
  const { clock, metrics } = parts
  const renderAnswer = createAnswerRenderer(parts.condition)

  /**
   * Admits and dispatches one body.
   *
   * @param finish receives undefined if the gateway is at capacity. It is a callback because a second async
   *   function would cost another promise.
   */
  const solve = async <T>(
    asked: Glance | Calls,
    { minBlock, asker }: { readonly minBlock: number; readonly asker: PinnedAsker },
    finish: (solution: Solution | string | undefined, asker: PinnedAsker) => T,
  ): Promise<T> => {
    const startMs = clock.nowMs()
    metrics.calls.add(asked.count)
    parts.topics.see(asked.body)
    const limits = {
      minBlock,
      untilMs: startMs + options.requestTimeMaxMs,
      asker,
      bodyBytes: asked.body.length,
    }
    const entered = parts.admission.enter(limits)
    let solution: Solution | string | undefined
    if (entered === true || (await entered))
      try {
        solution = await (asker.pin === undefined
          ? parts.solver.solve(asked, limits)
          : solvePinned(asked, { ...limits, pin: asker.pin }, parts))
      } finally {
        parts.admission.leave(limits)
      }
    metrics.requestDuration.observe((clock.nowMs() - startMs) / 1_000)
    if (solution === undefined) metrics.requests.add(1, OVERLOADED)
    else if (typeof solution !== 'string') metrics.requests.add(1, solution.retryLater ? UNAVAILABLE : SERVED)
    if (solution === undefined || (typeof solution !== 'string' && solution.retryLater))
      parts.failures.count()
    return finish(solution, asker)
  }
  const render = (solution: Solution | string | undefined, asker: PinnedAsker): RpcHttpResponse => {
    if (solution === undefined) return json(503, errorText('null', TOO_MANY), RETRY_AFTER)
    if (typeof solution === 'string') return json(200, solution)
    const { batch, head, verifiedNumber, retryLater, forwarded, jsons, free, sent } = solution
    const block = head?.head
    return renderAnswer({
      batch,
      jsons,
      retry: retryLater,
      forwarded,
      block,
      verifiedNumber,
      isOwnHead: head !== undefined && 'isOwn' in head,
      session: asker.pin && head && parts.pins.sessionAt(head),
      taken: free,
      sent,
    })
  }

  const follow = async (
    span: Span,
    asked: Glance | Calls,
    minBlock: number,
    asker: Asker,
  ): Promise<RpcHttpResponse> => {
    const name = nameOf(asked.body) // read it now: the body's buffer is only borrowed
    const response = await solve(asked, { minBlock, asker }, render)
    const { status } = response
    const attributes = { 'rpc.system': 'jsonrpc', 'http.response.status_code': status }
    span.end({ name, failure: status === 200 ? undefined : `HTTP ${status}`, attributes })
    return response
  }

  const pages: Pages<HttpRequest> = {
    post(request, minBlock) {
      parts.rate.count()
      const asked = glanceAt(request.body) ?? readCalls(request.body)
      if (typeof asked === 'string') return json(200, asked)
      const pin = pinIn(request.headers['x-session'], request.headers['x-max-lag'])
      if (typeof pin === 'string')
        return json(400, errorText('null', { code: CODE.invalidRequest, message: pin }))
      const span = parts.tracer?.begin(request.headers['traceparent'])
      const asker = new HttpAsker(request, parts.clientOf(request), span?.traceparent)
      asker.pin = pin
      const way = request.headers['x-drover-explain'] === '1' ? new Explanation() : undefined
      asker.explain = way?.add
      const response =
        span === undefined ? solve(asked, { minBlock, asker }, render) : follow(span, asked, minBlock, asker)
      return way ? response.then((made) => withHeader(made, 'x-drover-explain', way.text())) : response
    },
    isReady: parts.isReady,
    condition: parts.condition,
    notReady: 'no replica has a head to serve, or the gateway has no read lease',
    metrics: () => parts.meter.render(),
    more: { '/status': () => json(200, JSON.stringify(parts.status())) },
  }
  return {
    http: (request) => answerHttp(request, options.bodyBytesMax, pages),
    async socket(body, asker) {
      parts.rate.count()
      const asked = glanceAt(body) ?? readCalls(body)
      const solution =
        typeof asked === 'string' ? asked : await solve(asked, { minBlock: 0, asker }, (solved) => solved)
      if (solution === undefined) return { error: TOO_MANY }
      return typeof solution === 'string' ? { jsons: [solution] } : solution
    },
  }
}

type PinnedAsker = Asker & { readonly pin?: Pin | undefined }

async function solvePinned(
  asked: Glance | Calls,
  limits: Limits & { readonly pin: Pin },
  { pins, solver }: EdgeParts,
): Promise<Solution | string> {
  const isOfPool =
    asked.kind === 'calls' && asked.items.every((item) => isSettled(item) || item.where === 'master')
  if (isOfPool || (await pins.reach(limits.pin, limits.asker.signal))) return solver.solve(asked, limits)
  const calls = readCalls(asked.body)
  if (typeof calls === 'string') return calls
  // A transaction in a batch of reads is rejected too: ethers requests the head in the same batch, and would
  // report a failure.
  const refusals = calls.items.map((item) => (isSettled(item) ? item : failure(item, TOO_OLD)).json)
  return {
    batch: calls.batch,
    jsons: refusals.filter((text) => text !== undefined),
    retryLater: true,
    forwarded: false,
  }
}

class HttpAsker implements Asker {
  pin: Pin | undefined
  explain: Asker['explain']
  readonly client: ClientKey
  readonly traceparent: string | undefined
  readonly #request: HttpRequest

  constructor(request: HttpRequest, client: ClientKey, traceparent: string | undefined) {
    this.#request = request
    this.client = client
    this.traceparent = traceparent
  }

  get isPrivate(): boolean {
    return this.#request instanceof Admitted && this.#request.isPrivate
  }

  /** A getter, because the signal is expensive to create. */
  get signal(): AbortSignal {
    return this.#request.signal
  }
}
