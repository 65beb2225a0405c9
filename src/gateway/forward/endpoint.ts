/**
 * HTTP client for a JSON-RPC server outside the cluster: an upstream, or a private relay, which takes
 * transactions without publishing them. Its URL may contain an API key, so callers see only a name such as
 * `upstream 1`, and logs only its host.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { REDACTED, redactUrl } from '#base/lib/url-format.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, createProblemLog, type ProblemLog } from '#base/io/logger.ts'
import type { HttpClient } from '#base/io/net/http.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import { toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import { mayRevealBlock, requestHead } from '#ethereum/rpc/client/revealed-head.ts'
import { toGethResult } from '#ethereum/rpc/dialect/client-results.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { outline } from '#ethereum/rpc/server/outline.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import {
  encodeCall,
  type ClientResponse,
  type ForwardRequest,
  type ForwardResponse,
  toForwardResponse,
  TOO_LARGE,
} from './master-request.ts'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { sizeOf } from '#base/lib/bytes.ts'
import {
  countLogs,
  extractResult,
  type SizeLimits,
  withinLimits,
} from '#ethereum/rpc/client/large-responses.ts'

/** The error codes with which providers report that a quota is used up. */
const THROTTLED: readonly unknown[] = [CODE.limit, 429]
/** The deepest valid response is a call trace, with two levels for each of the EVM's 1,025 frames. */
const JSON_LIMITS = { depthMax: 2_100, elementsMax: Infinity, containersMax: Infinity }

export interface EndpointDeps {
  readonly http: HttpClient
  /** The limits on large responses. If they are absent, no response is streamed. */
  readonly sizeLimits?: SizeLimits | undefined
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
}

type Kind = 'upstream' | 'relay'

export class Endpoint {
  readonly name: string
  readonly #url: string
  readonly #kind: Kind
  readonly #deps: EndpointDeps
  readonly #permits = new Semaphore(routingLimits.upstreamCallsMax.value, { fairShare: true })
  readonly #problem: ProblemLog

  constructor(url: string, { kind, index }: { kind: Kind; index: number }, deps: EndpointDeps) {
    this.name = `${kind} ${index + 1}`
    this.#url = url
    this.#kind = kind
    this.#deps = deps
    this.#problem = createProblemLog(deps.log.with({ [kind]: redactUrl(url) }), {
      message: 'requests to external endpoint are failing',
      resolved: 'external endpoint has recovered',
    })
  }

  /** Returns true if calls are queued because the limit on concurrent calls is reached. */
  isBusy(): boolean {
    return this.#permits.waiting > 0
  }

  /**
   * Sends one call, after waiting until the limit on concurrent calls allows it. Returns undefined if the
   * server fails or the deadline passes.
   */
  async request(
    method: string,
    params: unknown,
    {
      untilMs,
      caller,
      mayStream,
      traceFormat,
    }: CallLimits & Pick<ForwardRequest, 'mayStream' | 'traceFormat'>,
  ): Promise<ForwardResponse | undefined> {
    const { http, clock, metrics, sizeLimits } = this.#deps
    const { callerKey, signal } = caller
    const permit = await this.#permits.acquire({ caller: callerKey, signal, deadline: { clock, untilMs } })
    if (permit !== 'acquired') return undefined

    try {
      const timeoutMs = Math.ceil(untilMs - clock.nowMs())
      if (timeoutMs <= 0) return undefined
      metrics.externalCalls.add(1, { target: this.#kind })

      // Collect a large result in memory without parsing it. It is not spooled, because a gateway may have no
      // disk.
      const pieces: Uint8Array[] = []
      const large = {
        write(piece: Uint8Array): void {
          pieces.push(piece)
        },
        end() {},
      }
      const response = await http.request(this.#url, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: encodeCall(method, params),
        timeoutMs,
        signal,
        responseBytesMax: routingLimits.upstreamResponseBytesMax.value,
        overflow: mayStream && sizeLimits ? () => withinLimits(sizeLimits, extractResult(large)) : undefined,
      })

      const forwarded =
        pieces.length > 0
          ? toStreamed(pieces, method)
          : toForwardResponse(parseResponse(response, { method, params, traceFormat }))
      this.#problem.resolved()
      if (forwarded.kind === 'error') return { ...forwarded, json: this.#withoutKeys(forwarded.json) }
      return forwarded
    } catch (error) {
      if (signal.aborted) return undefined
      if (faultCode(error) === undefined) throw error
      if (faultCode(error) === 'net/response-too-large') return TOO_LARGE

      this.#problem.report({ error: messageOf(error) })
      return undefined
    } finally {
      this.#permits.release(callerKey)
    }
  }

  /**
   * Asks the server for its head, and adds that to a response that may depend on block `call.from` or a later
   * one. The gateway can then delay the response until it serves that head itself. Returns any other response
   * unchanged, and undefined if the server does not report its head.
   */
  async withHead(
    call: Parameters<typeof mayRevealBlock>[0],
    response: ForwardResponse,
    limits: CallLimits,
  ): Promise<ForwardResponse | undefined> {
    const parse = ({ kind, json, streamed }: ForwardResponse): ClientResponse => ({
      [kind]: streamed ? {} : JSON.parse(json),
    })
    const request = async (method: string, params: unknown) => {
      const further = await this.request(method, params, limits)
      return further && parse(further)
    }

    if (!(await mayRevealBlock(call, parse(response), request))) return response
    const clientHead = await requestHead(request)
    return clientHead && { ...response, clientHead }
  }

  /**
   * Redacts API keys from an error, which may quote the URL. Every long token of the URL counts as a key.
   * JSON escapes are skipped.
   */
  #withoutKeys(json: string): string {
    const keys: readonly string[] = this.#url.match(/[\w-]{12,}/g) ?? []
    return json.replace(/\\(?:u[\da-f]{4}|.)|[\w-]+/g, (found) =>
      keys.reduce((text, key) => text.replaceAll(key, REDACTED), found),
    )
  }
}

/** Wraps the pieces of a large result in a streamed response, and empties `pieces`. */
function toStreamed(pieces: Uint8Array[], method: string): ForwardResponse {
  const bytes = sizeOf(pieces)
  const logs = method === 'eth_getLogs' ? pieces.reduce((sum, piece) => sum + countLogs(piece), 0) : undefined
  const stream = concatStreams([...pieces.splice(0), '}'].map((piece) => [piece]))
  return { kind: 'result', json: '', streamed: { stream, bytes, logs } }
}

/**
 * Parses and validates the HTTP response to a call, and translates it into geth's.
 *
 * @throws Fault gateway/endpoint if it is malformed or reports rate limiting
 */
function parseResponse(
  { status, body }: { readonly status: number; readonly body: Uint8Array },
  { method, params, traceFormat }: Pick<ForwardRequest, 'method' | 'params' | 'traceFormat'>,
): ClientResponse {
  const wrong = (what: string) => new Fault('gateway/endpoint', `endpoint responded ${what}`)
  // Accept HTTP 400 too, because some providers send it with a valid JSON-RPC error.
  if (status !== 200 && status !== 400) throw wrong(`with HTTP ${status}`)

  const text = decodeUtf8Lossy(body)
  if (outline(text, JSON_LIMITS).kind === 'tooDeep') throw wrong('with JSON that is nested too deeply')

  let parsed: ClientResponse | null
  try {
    parsed = JSON.parse(text)
  } catch {
    throw wrong('with a body that is not JSON')
  }

  const { result, error: own } = parsed ?? {}
  const isError = typeof own?.code === 'number' && typeof own.message === 'string'
  const error = isError ? toGethError(method, own, params, traceFormat) : own

  // Do not take an error with `data` for rate limiting, because providers use the same code to suggest a
  // smaller log range.
  if (THROTTLED.includes(error?.code) && error?.data === undefined) throw wrong('with a rate limit error')
  if (isError && error !== undefined) return { error }
  if (result === undefined || error != null) throw wrong('with neither a result nor an error')
  return { result: toGethResult(method, result) }
}
