/**
 * HTTP middleware that compresses responses with a content coding that the client accepts (RFC 9110 §8.4,
 * §12.5.3).
 *
 * A large buffered response is compressed before it is sent, so its length is known and its memory is freed
 * while the client reads. A streamed response is compressed as it is produced.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'
import {
  collectBody,
  type HttpHandler,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  type WholeBody,
} from './http.ts'

export interface ContentCoder {
  /** Supported content codings, in order of preference. */
  readonly codings: readonly string[]
  /** Compresses `source` as the result is read. Output is flushed whenever the source pauses. */
  encode(coding: string, source: ByteStream): ByteStream
}

type Headers = HttpResponse['headers']
type Answer = HttpResponse | HttpUpgrade

/**
 * Wraps `handler` so that its responses are compressed according to the request's `Accept-Encoding`.
 *
 * @param bytesMin shorter responses are sent uncompressed
 * @param concurrencyMax compression is skipped while this many buffered responses are being compressed
 */
export function compressAnswers(
  handler: HttpHandler<Answer>,
  {
    coder,
    bytesMin,
    wholeMax,
  }: { readonly coder: ContentCoder; readonly bytesMin: number; readonly wholeMax: number },
): HttpHandler<Answer> {
  let running = 0
  // Responses for the same block share one headers object, and the server caches the rendered text by
  // identity.
  let last: { readonly given: Headers; readonly made: Headers } | undefined
  const varying = (given: Headers): Headers => {
    if (last?.given !== given) last = { given, made: { ...given, vary: 'Accept-Encoding' } }
    return last.made
  }
  const finish = (answer: Answer, request: HttpRequest): Answer | Promise<Answer> => {
    if ('upgrade' in answer || isShort(answer.body, bytesMin)) return answer
    const coded = compressed(answer, request, { coder: running < wholeMax ? coder : PLAIN, varying })
    if (!(coded instanceof Promise)) return coded
    running++
    return coded.finally(() => running--)
  }
  return (request) => {
    const answer = handler(request)
    return answer instanceof Promise ? answer.then((late) => finish(late, request)) : finish(answer, request)
  }
}

function isShort(body: HttpResponse['body'], bytesMin: number): boolean {
  if (typeof body === 'string' || body instanceof Uint8Array) return body.length < bytesMin
  if (isStream(body)) return false
  let length = 0
  for (const part of body) length += part.length
  return length < bytesMin
}

const PLAIN: ContentCoder = { codings: [], encode: (_, source) => source }

/** Other types are either compressed already or are event streams, which must not be buffered. */
const COMPRESSIBLE = /^(application\/(json|javascript)|image\/svg|text\/(?!event-stream))/

function compressed(
  answer: HttpResponse,
  { method, headers: asked }: HttpRequest,
  { coder, varying }: { readonly coder: ContentCoder; readonly varying: (headers: Headers) => Headers },
): HttpResponse | Promise<HttpResponse> {
  const { body } = answer
  if (method === 'HEAD' || !COMPRESSIBLE.test(answer.headers['content-type'] ?? '')) return answer
  const headers = varying(answer.headers)
  const accepted = asked['accept-encoding']
  const coding = accepted === undefined ? undefined : acceptedCoding(accepted, coder.codings)
  if (coding === undefined)
    return { status: answer.status, headers, body, taken: answer.taken, sent: answer.sent }
  const coded = { ...answer, headers: { ...headers, 'content-encoding': coding } }
  return isStream(body)
    ? { ...coded, body: coder.encode(coding, body) }
    : compressWhole({ ...coded, body }, (source) => coder.encode(coding, source))
}

async function compressWhole(
  { body, taken, ...answer }: HttpResponse<WholeBody>,
  encode: (source: ByteStream) => ByteStream,
): Promise<HttpResponse> {
  try {
    const parts = typeof body === 'string' || body instanceof Uint8Array ? [body] : body
    return { ...answer, body: await collectBody({ body: encode(onceStreamed(parts)) }) }
  } finally {
    taken?.()
  }
}

function onceStreamed(parts: Parts): ByteStream {
  let left: Parts | undefined = parts
  return {
    next() {
      const next = left
      left = undefined
      return next
    },
    cancel: () => {},
  }
}

/** Returns the first of `codings` that `Accept-Encoding` lists with a non-zero weight. `*` is ignored. */
function acceptedCoding(field: string, codings: readonly string[]): string | undefined {
  const accepted = field
    .toLowerCase()
    .split(',')
    .filter((item) => !/;\s*q=0(\.0*)?\s*$/.test(item))
    .map((item) => (item.split(';')[0] as string).trim())
  return codings.find((coding) => accepted.includes(coding))
}
