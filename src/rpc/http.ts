/**
 * JSON-RPC over HTTP, compatible with geth and shared by replicas and gateways. POST / takes a body, GET
 * serves pages for operators, and everything else is refused with geth's messages. A user may request a
 * minimum block (X-Min-Block), but never a specific head.
 */
import { type ByteStream, inARow } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'
import type { ResponseText } from './answer.ts'
import { CODE, errorText } from './errors.ts'
import { conditionText } from '#telemetry/condition-table.ts'
import type { RenderMetrics } from '#io/meter.ts'
import { metricsResponse } from '#telemetry/metrics/pages.ts'

/** The fields of requests and responses that this layer uses. They match the types of the HTTP port. */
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
  readonly taken?: (() => void) | undefined
  readonly sent?: (() => void) | undefined
}

const JSON_TYPES: ReadonlySet<string> = new Set([
  'application/json',
  'application/json-rpc',
  'application/jsonrequest',
])
export const RETRY_AFTER = { 'retry-after': '1' }
const CORS = {
  'access-control-allow-origin': '*',
  'access-control-expose-headers':
    'X-Block-Number, X-Block-Hash, X-Verified-Number, X-Session, X-Consistency, X-Drover-Forwarded, X-Drover-Condition, Retry-After',
}
const JSON_HEADERS = { 'content-type': 'application/json', ...CORS }
const PREFLIGHT = {
  ...CORS,
  'access-control-allow-methods': 'POST, GET, OPTIONS',
  'access-control-max-age': '600',
  vary: 'Access-Control-Request-Headers',
}

/** The code of a condition that users should know about, although the process keeps serving. */
export type ShownCondition = () => string | undefined

export interface Pages<R extends RpcHttpRequest> {
  /** Answers POST / with a body. `minBlock` is the minimum block (0: any). */
  post(request: R, minBlock: number): RpcHttpResponse | Promise<RpcHttpResponse>
  readonly isReady: () => boolean
  /** The reason why the process is not ready. */
  readonly notReady: string
  readonly condition?: ShownCondition | undefined
  readonly metrics: RenderMetrics
  /** Further GET pages by path. */
  readonly more?: Readonly<Record<string, () => RpcHttpResponse>>
}

/** @param bodyBytesMax undefined where the server already refuses longer bodies */
export function answerHttp<R extends RpcHttpRequest>(
  request: R,
  bodyBytesMax: number | undefined,
  pages: Pages<R>,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const { target } = request
  const path = target.includes('?') ? target.slice(0, target.indexOf('?')) : target
  if (request.method === 'POST' && path === '/') return answerPost(request, bodyBytesMax, pages)
  if (request.method === 'OPTIONS') return preflight(request)
  if (request.method !== 'GET' && request.method !== 'HEAD') return text(405, 'method not allowed')
  return answerGet(path, pages)
}

/** A page may send every header that it asks for: `*` would leave out Authorization (Fetch standard, §3.3.4). */
function preflight({ headers }: RpcHttpRequest): RpcHttpResponse {
  const wanted = headers['access-control-request-headers'] ?? 'Content-Type'
  return { status: 204, headers: { ...PREFLIGHT, 'access-control-allow-headers': wanted }, body: '' }
}

type GetPages = Omit<Pages<RpcHttpRequest>, 'post'>

function answerGet(
  path: string,
  { isReady, notReady, condition, metrics, more }: GetPages,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  switch (path) {
    case '/': // health checks of load balancers
      return text(200, '')
    case '/live':
      return text(200, 'live')
    case '/ready':
      return isReady() ? ready(condition?.()) : text(503, notReady, RETRY_AFTER)
    case '/metrics':
      return metricsResponse(metrics)
    default:
      return more !== undefined && Object.hasOwn(more, path)
        ? (more[path] as () => RpcHttpResponse)()
        : text(404, 'not found')
  }
}

function ready(code: string | undefined): RpcHttpResponse {
  if (code === undefined) return text(200, 'ready')
  return text(200, `ready, but ${conditionText(code)}`, { 'x-drover-condition': code })
}

function answerPost<R extends RpcHttpRequest>(
  request: R,
  bodyBytesMax: number | undefined,
  pages: Pages<R>,
): RpcHttpResponse | Promise<RpcHttpResponse> {
  const { headers, body } = request
  if (!isJsonType(headers['content-type'] ?? ''))
    return text(415, 'invalid content type, only application/json is supported')
  if (bodyBytesMax !== undefined && body.length > bodyBytesMax)
    return text(413, `content length too large (${body.length}>${bodyBytesMax})`)
  if (isBlank(body)) return json(200, '') // as in geth, an empty request has an empty answer
  const minBlock = minBlockOf(headers['x-min-block'])
  if (minBlock === undefined)
    return json(
      400,
      errorText('null', { code: CODE.invalidRequest, message: 'X-Min-Block is not a block number' }),
    )
  return pages.post(request, minBlock)
}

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

/** The answers to a body, with the facts for HTTP status and headers. */
export interface AnswerFacts extends Pick<RpcHttpResponse, 'taken' | 'sent'> {
  readonly batch: boolean
  /** Response objects in order, without notifications. */
  readonly jsons: readonly ResponseText[]
  /** True where all calls failed with an error that clients should retry. */
  readonly retry: boolean
  /** Other gateways may serve another head. */
  readonly isOwnHead?: boolean | undefined
  readonly session?: string | undefined
  readonly block?: { readonly number: number; readonly hash: string } | undefined
  readonly verifiedNumber?: number | undefined
  readonly forwarded?: boolean | 'upstream' | undefined
}

export type AnswerRenderer = (facts: AnswerFacts) => RpcHttpResponse

/**
 * Consecutive answers are usually at the same block. They share one headers object, so a server can cache by
 * its identity.
 */
export function createAnswerRenderer(shown?: ShownCondition): AnswerRenderer {
  let last: Said | undefined
  let headers: Readonly<Record<string, string>> = {}
  return (facts) => {
    const { batch, jsons, retry, block, verifiedNumber, forwarded, taken, sent } = facts
    const condition = shown?.()
    if (last === undefined || last.condition !== condition || !isSame(last, facts)) {
      last = {
        condition,
        retry,
        block,
        verifiedNumber,
        forwarded,
        isOwnHead: facts.isOwnHead,
        session: facts.session,
      }
      headers = headersOf(last)
    }
    // As in geth, a body with only notifications gets an empty response.
    const body = jsons.length === 0 ? '' : batch ? listOf(jsons) : (jsons[0] as ResponseText)
    return { status: retry ? 503 : 200, headers, body, taken, sent }
  }
}

/** The facts that appear in headers. */
type Said = Pick<
  AnswerFacts,
  'retry' | 'block' | 'verifiedNumber' | 'forwarded' | 'isOwnHead' | 'session'
> & { readonly condition?: string | undefined }

function isSame(a: Said, b: Said): boolean {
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
}: Said): Record<string, string> {
  return {
    ...JSON_HEADERS,
    ...(block && { 'x-block-number': String(block.number), 'x-block-hash': block.hash }),
    ...(verifiedNumber !== undefined && { 'x-verified-number': String(verifiedNumber) }),
    ...(forwarded && { 'x-drover-forwarded': forwarded === true ? '1' : forwarded }),
    ...(condition !== undefined && { 'x-drover-condition': condition }),
    ...(retry && RETRY_AFTER),
    ...(isOwnHead && { 'x-consistency': 'session' }),
    ...(session && { 'x-session': session }),
    'cache-control': 'no-store',
  }
}

/** A JSON list: one string if all elements are strings, a stream if any element is one, else parts. */
function listOf(jsons: readonly ResponseText[]): ResponseText {
  if (jsons.every((one) => typeof one === 'string')) return `[${jsons.join(',')}]`
  const texts = jsons.flatMap((one, i) => [[i === 0 ? '[' : ','], typeof one === 'string' ? [one] : one])
  const isWhole = (text: Parts | ByteStream): text is Parts => !('next' in text)
  return texts.every(isWhole) ? [...texts.flat(), ']'] : inARow([...texts, [']']])
}

export function json<Body extends ResponseText>(
  status: number,
  body: Body,
  headers: Readonly<Record<string, string>> = {},
): RpcHttpResponse<Body> {
  return { status, headers: { ...JSON_HEADERS, ...headers }, body }
}

function text(status: number, body: string, headers: Readonly<Record<string, string>> = {}): RpcHttpResponse {
  return { status, headers: { 'content-type': 'text/plain; charset=utf-8', ...CORS, ...headers }, body }
}

/** A decimal or 0x number; 0 without a header; undefined for an invalid header. */
function minBlockOf(header: string | undefined): number | undefined {
  if (header === undefined) return 0
  return /^(\d{1,15}|0x[0-9a-fA-F]{1,13})$/.test(header) ? Number(header) : undefined
}

/** The response with a further header, which scripts in browsers may read. */
export function withHeader<R extends Pick<RpcHttpResponse, 'headers'>>(
  response: R,
  name: string,
  value: string,
): R {
  const exposed = response.headers['access-control-expose-headers']
  const names = exposed === undefined ? name : `${exposed}, ${name}`
  return {
    ...response,
    headers: { ...response.headers, 'access-control-expose-headers': names, [name]: value },
  }
}
