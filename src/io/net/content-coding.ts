/**
 * Wraps a handler and compresses its answers in a coding that the client accepts (RFC 9110 §8.4, §12.5.3). A
 * long, complete answer is compressed before it is sent. So its length is known, and its memory is free while
 * the client reads. A stream is compressed as it is produced.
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
  /** Names of codings, the preferred one first. */
  readonly codings: readonly string[]
  /** Compresses `source` while the result is read. What came before a pause of the source is sent in that pause. */
  encode(coding: string, source: ByteStream): ByteStream
}

type Headers = HttpResponse['headers']
type Answer = HttpResponse | HttpUpgrade

/**
 * @param bytesMin shorter answers are sent as they are
 * @param wholeMax compression is skipped while this many complete answers are being compressed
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
  // Answers at one block share their headers, and a server keeps their text by that identity.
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

/** Others are compressed already, or are events, which must not wait. */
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

/** The first of `codings` that the field names without a weight of 0. `*` is taken for none. */
function acceptedCoding(field: string, codings: readonly string[]): string | undefined {
  const accepted = field
    .toLowerCase()
    .split(',')
    .filter((item) => !/;\s*q=0(\.0*)?\s*$/.test(item))
    .map((item) => (item.split(';')[0] as string).trim())
  return codings.find((coding) => accepted.includes(coding))
}
