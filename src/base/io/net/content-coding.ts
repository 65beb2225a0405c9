/**
 * HTTP middleware that compresses responses with a content coding that the caller accepts (RFC 9110 §8.4,
 * §12.5.3).
 *
 * A large buffered response is compressed before it is sent, so its length is known and its memory is freed
 * while the caller reads. A streamed response is compressed as it is produced.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import {
  collectBody,
  type HttpHandler,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  type BufferedBody,
} from './http.ts'

export interface ContentCoder {
  /** Supported content codings, in order of preference. */
  readonly codings: readonly string[]
  /** Compresses `source` as the result is read. Output is flushed whenever the source pauses. */
  encode(coding: string, source: ByteStream): ByteStream
}

type Headers = HttpResponse['headers']
type HandlerResult = HttpResponse | HttpUpgrade

/**
 * Wraps `handler` so that its responses are compressed according to the request's `Accept-Encoding`.
 *
 * @param bytesMin shorter responses are sent uncompressed
 * @param concurrencyMax compression is skipped while this many buffered responses are being compressed
 */
export function compressResponses(
  handler: HttpHandler<HandlerResult>,
  {
    coder,
    bytesMin,
    concurrencyMax,
  }: { readonly coder: ContentCoder; readonly bytesMin: number; readonly concurrencyMax: number },
): HttpHandler<HandlerResult> {
  let running = 0

  // Add `Vary` to a response's headers, and reuse the result while the original is the same object. JSON-RPC
  // responses for the same block share one headers object, so this rarely has to allocate a new one.
  let last: { readonly original: Headers; readonly withVary: Headers } | undefined
  const varying = (original: Headers): Headers => {
    if (last?.original !== original) last = { original, withVary: { ...original, vary: 'Accept-Encoding' } }
    return last.withVary
  }

  const finish = (response: HandlerResult, request: HttpRequest): HandlerResult | Promise<HandlerResult> => {
    if ('upgrade' in response || isShort(response.body, bytesMin)) return response

    const coded = compressed(response, request, { coder: running < concurrencyMax ? coder : PLAIN, varying })
    if (!(coded instanceof Promise)) return coded

    running++
    return coded.finally(() => running--)
  }

  return (request) => {
    const response = handler(request)
    if (response instanceof Promise) return response.then((late) => finish(late, request))
    return finish(response, request)
  }
}

/** Returns true if a body is too short to compress. A stream never is, because its length is unknown. */
function isShort(body: HttpResponse['body'], bytesMin: number): boolean {
  if (typeof body === 'string' || body instanceof Uint8Array) return body.length < bytesMin
  if (isStream(body)) return false

  let length = 0
  for (const part of body) length += part.length
  return length < bytesMin
}

/** A coder without any coding, which leaves responses uncompressed. */
const PLAIN: ContentCoder = { codings: [], encode: (_, source) => source }

/**
 * The content types to compress. Other types are compressed already, or are event streams, which must not be
 * buffered.
 */
const COMPRESSIBLE = /^(application\/(json|javascript)|image\/svg|text\/(?!event-stream))/

/**
 * Compresses a response if its type is compressible and the request accepts one of the coder's codings. Returns a
 * promise only when it compresses a buffered body.
 */
function compressed(
  response: HttpResponse,
  { method, headers: requestHeaders }: HttpRequest,
  { coder, varying }: { readonly coder: ContentCoder; readonly varying: (headers: Headers) => Headers },
): HttpResponse | Promise<HttpResponse> {
  const { body } = response
  if (method === 'HEAD' || !COMPRESSIBLE.test(response.headers['content-type'] ?? '')) return response

  const headers = varying(response.headers)
  const accepted = requestHeaders['accept-encoding']
  const coding = accepted === undefined ? undefined : acceptedCoding(accepted, coder.codings)
  if (coding === undefined)
    return { status: response.status, headers, body, taken: response.taken, sent: response.sent }

  const coded = { ...response, headers: { ...headers, 'content-encoding': coding } }
  if (isStream(body)) return { ...coded, body: coder.encode(coding, body) }
  return compressBuffered({ ...coded, body }, (source) => coder.encode(coding, source))
}

/**
 * Compresses a whole body, and then calls the response's `taken`, which lets its producer reuse the original
 * bytes.
 */
async function compressBuffered(
  { body, taken, ...response }: HttpResponse<BufferedBody>,
  encode: (source: ByteStream) => ByteStream,
): Promise<HttpResponse> {
  try {
    const parts = typeof body === 'string' || body instanceof Uint8Array ? [body] : body
    return { ...response, body: await collectBody({ body: encode(streamOfParts(parts)) }) }
  } finally {
    taken?.()
  }
}

function streamOfParts(parts: ByteParts): ByteStream {
  let left: ByteParts | undefined = parts
  return {
    next() {
      const next = left
      left = undefined
      return next
    },
    cancel: () => {},
  }
}

/**
 * Returns the one of `codings` to which `Accept-Encoding` gives the highest weight, and among equal ones the first.
 * Returns undefined if none is acceptable, or if the caller prefers `identity`. As in geth, `*` is ignored.
 */
function acceptedCoding(field: string, codings: readonly string[]): string | undefined {
  const weights = new Map<string, number>()
  for (const item of field.toLowerCase().split(',')) {
    const [name = '', parameter = ''] = item.split(';', 2)
    weights.set(name.trim(), Number(/^\s*q=([\d.]+)\s*$/.exec(parameter)?.[1] ?? 1) || 0)
  }

  const weightOf = (coding: string): number => weights.get(coding) ?? 0
  const highest = Math.max(weightOf('identity'), ...codings.map(weightOf))
  return highest > 0 ? codings.find((coding) => weightOf(coding) === highest) : undefined
}
