/**
 * JSON-RPC over HTTP, compatible with geth and shared by replicas and gateways.
 *
 * POST / serves JSON-RPC, GET serves the operator endpoints such as `/ready` and `/metrics`, and everything
 * else is rejected with geth's messages. A caller may request a minimum block (X-Min-Block), but never a
 * specific head.
 */
import { type ByteStream, concatStreams } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import type { ResponseText } from './response.ts'
import { CODE, errorText } from './errors.ts'
import { conditionText } from '#base/telemetry/condition-table.ts'
import type { RenderMetrics } from '#base/io/meter.ts'
import { metricsResponse } from '#base/telemetry/metrics/endpoints.ts'
import type { RetryCounter } from './retry-metrics.ts'

/**
 * The request fields that this layer uses. This type and the next match those of the HTTP interface
 * (base/io/net/http.ts).
 */
export interface RpcHttpRequest {
  readonly method: string
  readonly target: string
  readonly headers: Readonly<Record<string, string | undefined>>
  readonly body: Uint8Array
}

export interface RpcHttpResponse<Body extends ResponseText = ResponseText> {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly body: Body
  /** Called when the server has finished with the body, so that its bytes may be reused. */
  readonly taken?: (() => void) | undefined
  /** Called when the operating system has accepted the whole body for sending. */
  readonly sent?: (() => void) | undefined
}

const JSON_TYPES: ReadonlySet<string> = new Set([
  'application/json',
  'application/json-rpc',
  'application/jsonrequest',
])
const RETRY_AFTER = { 'retry-after': '1' }
const JSON_HEADERS = { 'content-type': 'application/json' }
const PREFLIGHT = {
  'access-control-allow-methods': 'POST, GET, OPTIONS',
  'access-control-max-age': '600',
  vary: 'Access-Control-Request-Headers',
}

/** Returns the code of a condition that callers should see although the process keeps serving. */
export type PublicCondition = () => string | undefined

export interface Endpoints<R extends RpcHttpRequest> {
  /** Handles a POST to `/`. `minBlock` is the minimum block number, or 0 for any. */
  post(request: R, minBlock: number): RpcHttpResponse | Promise<RpcHttpResponse>
  /** Handles `GET /ready`. See {@link readyResponse}. */
  ready(request: RpcHttpRequest): RpcHttpResponse | Promise<RpcHttpResponse>
  readonly metrics: RenderMetrics
  /** Additional GET endpoints by path. */
  readonly more?: Readonly<Record<string, () => RpcHttpResponse | Promise<RpcHttpResponse>>>
}

/**
 * Routes an HTTP request: POST / to JSON-RPC, OPTIONS to the CORS preflight, and GET to `/live`, `/ready`,
 * `/metrics` or an additional endpoint.
 *
 * @param bodyBytesMax undefined if the server already rejects longer bodies
 */
export function handleHttp<R extends RpcHttpRequest>(
  request: R,
  bodyBytesMax: number | undefined,
  endpoints: Endpoints<R>,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const { target } = request
  const path = target.includes('?') ? target.slice(0, target.indexOf('?')) : target

  if (path === '/' && isPost(request)) return handlePost(request, bodyBytesMax, endpoints)
  if (request.method === 'OPTIONS') return preflight(request)
  if (request.method !== 'GET' && request.method !== 'HEAD')
    return path === '/' ? text(405, 'method not allowed') : notFound(request)

  if (path === '/ready') return endpoints.ready(request)
  return handleGet(path, endpoints) ?? notFound(request)
}

/** Returns the 404 for a request, which names its path and the option that would serve it. */
export function notFound(request: Pick<RpcHttpRequest, 'method' | 'target' | 'headers'>): RpcHttpResponse {
  const hint =
    isPost(request) || request.headers['upgrade'] !== undefined
      ? "JSON-RPC is served at /, and under a gateway's --rpc-prefix"
      : 'operator endpoints take no prefix, and a gateway with --keys or --admin-port serves most only on the latter'
  return text(404, `${request.target.split('?', 1)[0]?.slice(0, 128)} not found: ${hint}`)
}

/** Returns true for a POST, and for the requests that geth treats as one, such as `curl -X GET --data`. */
export function isPost({ method, headers }: Pick<RpcHttpRequest, 'method' | 'headers'>): boolean {
  if (method !== 'GET' && method !== 'PATCH') return method === 'POST'
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0
}

/**
 * Responds to a CORS preflight by allowing every requested header. `*` would exclude Authorization (Fetch
 * standard, §3.3.4). The server adds the allowed origin (`cors.ts`).
 */
function preflight({ headers }: RpcHttpRequest): RpcHttpResponse {
  const requested = headers['access-control-request-headers'] ?? 'Content-Type'
  return { status: 204, headers: { ...PREFLIGHT, 'access-control-allow-headers': requested }, body: '' }
}

type GetEndpoints = Omit<Endpoints<RpcHttpRequest>, 'post'>

function handleGet(
  path: string,
  { metrics, more }: GetEndpoints,
): RpcHttpResponse | Promise<RpcHttpResponse> | undefined {
  switch (path) {
    case '/': // health checks of load balancers
      return text(200, '')
    case '/live':
      return text(200, 'live')
    case '/metrics':
      return metricsResponse(metrics)
    default:
      if (more === undefined || !Object.hasOwn(more, path)) return undefined
      return (more[path] as NonNullable<(typeof more)[string]>)()
  }
}

/**
 * Builds the response of `/ready`.
 *
 * @param notReady why the process should get no traffic, if so
 * @param code a condition that callers should see although the process keeps serving
 */
export function readyResponse(notReady: string | undefined, code: string | undefined): RpcHttpResponse {
  if (notReady !== undefined) return text(503, notReady, RETRY_AFTER)
  if (code === undefined) return text(200, 'ready')
  return text(200, `ready, but ${conditionText(code)}`, { 'x-drover-condition': code })
}

function handlePost<R extends RpcHttpRequest>(
  request: R,
  bodyBytesMax: number | undefined,
  endpoints: Endpoints<R>,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const { headers, body } = request
  if (!isJsonType(headers['content-type'] ?? ''))
    return text(415, 'invalid content type, only application/json is supported')
  if (bodyBytesMax !== undefined && body.length > bodyBytesMax)
    return text(413, `content length too large (${body.length}>${bodyBytesMax})`)

  if (isBlank(body)) return json(200, '') // as in geth, an empty request gets an empty response

  const minBlock = minBlockOf(headers['x-min-block'])
  if (minBlock === undefined)
    return json(
      400,
      errorText('null', { code: CODE.invalidRequest, message: 'X-Min-Block is not a block number' }),
    )
  return endpoints.post(request, minBlock)
}

/** Returns true if a body has only spaces, tabs and line breaks. */
function isBlank(body: Uint8Array): boolean {
  for (let i = 0; i < body.length; i++) {
    const byte = body[i] as number
    if (byte !== 32 && byte !== 9 && byte !== 10 && byte !== 13) return false
  }
  return true
}

function isJsonType(field: string): boolean {
  // The first comparison is a fast path for the usual form.
  return field === 'application/json' || JSON_TYPES.has((field.split(';')[0] as string).trim().toLowerCase())
}

/** The responses to one body, with the metadata that determines the HTTP status and headers. */
export interface RenderableResponse extends Pick<RpcHttpResponse, 'taken' | 'sent'> {
  readonly batch: boolean
  /** Response objects in order, without notifications. */
  readonly jsons: readonly ResponseText[]
  /** True if all calls failed with an error that callers should retry. */
  readonly retry: boolean
  /** True if other gateways may serve a different head. */
  readonly isOwnHead?: boolean | undefined
  /** The value of `X-Session`, which a caller sends back so that it is never served an older head. */
  readonly session?: string | undefined
  readonly block?: { readonly number: number; readonly hash: string } | undefined
  /** The highest verified block up to `block`. */
  readonly verifiedNumber?: number | undefined
  /** Set if a node (true) or an upstream served part of the request. */
  readonly forwarded?: boolean | 'upstream' | undefined
}

export type ResponseRenderer = (response: RenderableResponse) => RpcHttpResponse

/**
 * Creates a function that renders JSON-RPC responses as HTTP responses. Consecutive responses are usually at
 * the same block and then share one headers object, so a server can cache by its identity.
 */
export function createResponseRenderer(
  publicCondition?: PublicCondition,
  countRetry?: RetryCounter,
): ResponseRenderer {
  let last: HeaderFields | undefined
  let headers: Readonly<Record<string, string>> = {}

  return (response) => {
    const { batch, jsons, retry, block, verifiedNumber, forwarded, taken, sent } = response
    const condition = publicCondition?.()
    if (last === undefined || last.condition !== condition || !isSame(last, response)) {
      last = {
        condition,
        retry,
        block,
        verifiedNumber,
        forwarded,
        isOwnHead: response.isOwnHead,
        session: response.session,
      }
      headers = headersOf(last)
    }

    if (countRetry !== undefined) for (const one of jsons) countRetry(one)
    return { status: retry ? 503 : 200, headers, body: bodyOf(jsons, batch), taken, sent }
  }
}

function bodyOf(jsons: readonly ResponseText[], batch: boolean): ResponseText {
  // As in geth, a body with only notifications gets an empty response.
  if (jsons.length === 0) return ''
  return batch ? listOf(jsons) : (jsons[0] as ResponseText)
}

/** The metadata that appears in headers. */
type HeaderFields = Pick<
  RenderableResponse,
  'retry' | 'block' | 'verifiedNumber' | 'forwarded' | 'isOwnHead' | 'session'
> & { readonly condition?: string | undefined }

function isSame(a: HeaderFields, b: HeaderFields): boolean {
  if (a.isOwnHead !== b.isOwnHead || a.session !== b.session) return false
  const sameBlock =
    a.block === b.block || (a.block?.number === b.block?.number && a.block?.hash === b.block?.hash)
  return (
    sameBlock && a.verifiedNumber === b.verifiedNumber && a.retry === b.retry && a.forwarded === b.forwarded
  )
}

function headersOf({
  block,
  verifiedNumber,
  forwarded,
  retry,
  isOwnHead,
  session,
  condition,
}: HeaderFields): Record<string, string> {
  const headers: Record<string, string> = { ...JSON_HEADERS }
  if (block) {
    headers['x-block-number'] = String(block.number)
    headers['x-block-hash'] = block.hash
  }
  if (verifiedNumber !== undefined) headers['x-verified-number'] = String(verifiedNumber)
  if (forwarded) headers['x-drover-forwarded'] = forwarded === true ? '1' : forwarded
  if (condition !== undefined) headers['x-drover-condition'] = condition
  if (retry) Object.assign(headers, RETRY_AFTER)
  if (isOwnHead) headers['x-consistency'] = 'session'
  if (session) headers['x-session'] = session
  headers['cache-control'] = 'no-store'
  return headers
}

/**
 * Joins responses into a JSON array: a string if all are strings, a stream if any is a stream, and otherwise
 * parts.
 */
function listOf(jsons: readonly ResponseText[]): ResponseText {
  if (jsons.every((one) => typeof one === 'string')) return `[${jsons.join(',')}]`

  const texts = jsons.flatMap((one, i) => [[i === 0 ? '[' : ','], typeof one === 'string' ? [one] : one])
  const isBuffered = (text: ByteParts | ByteStream): text is ByteParts => !('next' in text)
  return texts.every(isBuffered) ? [...texts.flat(), ']'] : concatStreams([...texts, [']']])
}

/** Creates an HTTP response with the JSON content type. */
export function json<Body extends ResponseText>(
  status: number,
  body: Body,
  headers: Readonly<Record<string, string>> = {},
): RpcHttpResponse<Body> {
  return { status, headers: { ...JSON_HEADERS, ...headers }, body }
}

/** Creates a plain-text HTTP response. */
export function text(
  status: number,
  body: string,
  headers: Readonly<Record<string, string>> = {},
): RpcHttpResponse {
  return { status, headers: { 'content-type': 'text/plain; charset=utf-8', ...headers }, body }
}

/**
 * Parses X-Min-Block as a decimal or hex number. Returns 0 if the header is absent, and undefined if it is
 * invalid.
 */
function minBlockOf(header: string | undefined): number | undefined {
  if (header === undefined) return 0
  return /^(\d{1,15}|0x[0-9a-fA-F]{1,13})$/.test(header) ? Number(header) : undefined
}

/** Returns a copy of the response with one more header. Browser scripts see it only if `cors.ts` lists it. */
export function withHeader<R extends Pick<RpcHttpResponse, 'headers'>>(
  response: R,
  name: string,
  value: string,
): R {
  return { ...response, headers: { ...response.headers, [name]: value } }
}
