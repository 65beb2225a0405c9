/**
 * HTTP middleware that compresses responses with a content coding that the caller accepts (RFC 9110 §8.4,
 * §12.5.3), under any load.
 *
 * A large buffered response is compressed before it is sent, so its length is known and its memory is freed
 * while the caller reads. Callers take turns at a limited number of compressions, and while too many bytes wait for
 * that, new requests wait before their handler runs. A streamed response is compressed as it is produced.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import {
  type BufferedBody,
  type HttpHandler,
  type HttpHead,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  plain,
} from './http.ts'

export interface ContentCoder {
  /** Supported content codings. */
  readonly codings: readonly string[]
  /** Returns the cheapest of several supported codings for a buffered body, or for a stream if that is undefined. */
  choose(codings: readonly string[], body: ByteParts | undefined): string
  /** Returns the compressed body if caches have it, so that it needs no compression. */
  cached(coding: string, body: ByteParts): ByteParts | undefined
  /** Compresses a buffered body. The result does not refer to the body's bytes. */
  compress(coding: string, body: ByteParts): Promise<ByteParts>
  /** Compresses `source` as the result is read. Output is flushed whenever the source pauses. */
  encode(coding: string, source: ByteStream): ByteStream
}

export interface CompressionOptions {
  readonly coder: ContentCoder
  /** Shorter responses are sent uncompressed. */
  readonly bytesMin: number
  /** The most buffered responses that are compressed at once. */
  readonly concurrencyMax: number
  /** The size of the responses that may await their compression before new requests wait. */
  readonly queuedBytesMax: number
  readonly callerKeyOf: (head: HttpHead) => CallerKey
}

type Headers = HttpResponse['headers']
type HandlerResult = HttpResponse | HttpUpgrade

/**
 * The content types to compress. Other types are compressed already, or are event streams, which must not be
 * buffered.
 */
const COMPRESSIBLE = /^(application\/(json|javascript)|image\/svg|text\/(?!event-stream))/
/** The room in the queue that a request needs in order to start, as a share of the whole. */
const START_SHARE = 1 / 64
/** The response for a caller that has disconnected, which is never sent. The status is nginx's for that. */
const DISCONNECTED = plain(499, 'client disconnected')

/** Wraps `handler` so that its responses are compressed according to the request's `Accept-Encoding`. */
export function compressResponses(
  handler: HttpHandler<HandlerResult>,
  options: CompressionOptions,
): HttpHandler<HandlerResult> {
  const compressor = new ResponseCompressor(handler, options)
  return (request) => compressor.handle(request)
}

class ResponseCompressor {
  readonly #handler: HttpHandler<HandlerResult>
  readonly #options: CompressionOptions
  readonly #running: Semaphore
  /** The bytes of the responses that wait for their compression, or are being compressed. */
  readonly #queued: Semaphore
  #lastHeaders: { readonly original: Headers; readonly withVary: Headers } | undefined

  constructor(handler: HttpHandler<HandlerResult>, options: CompressionOptions) {
    this.#handler = handler
    this.#options = options
    this.#running = new Semaphore(options.concurrencyMax, { fairShare: true })
    this.#queued = new Semaphore(options.queuedBytesMax, { fairShare: true })
  }

  handle(request: HttpRequest): HandlerResult | Promise<HandlerResult> {
    // Let only requests with a body wait, because health checks have none.
    const mayWait = this.#queued.held > 0 && request.body.length > 0 && 'accept-encoding' in request.headers
    if (!mayWait) return this.#respond(request)

    const caller = this.#options.callerKeyOf(request)
    return this.#queued.isAvailable(caller) ? this.#respond(request) : this.#respondWhenFree(request, caller)
  }

  async #respondWhenFree(request: HttpRequest, caller: CallerKey): Promise<HandlerResult> {
    const weight = Math.ceil(START_SHARE * this.#options.queuedBytesMax)
    const outcome = await this.#queued.acquire({ caller, weight, signal: request.signal })
    if (outcome !== 'acquired') return DISCONNECTED

    // Release the room once the handler has returned. By then, a response that was ready has taken its own.
    try {
      return this.#respond(request)
    } finally {
      this.#queued.release(caller, weight)
    }
  }

  #respond(request: HttpRequest): HandlerResult | Promise<HandlerResult> {
    const response = this.#handler(request)
    if (response instanceof Promise) return response.then((late) => this.#compress(late, request))
    return this.#compress(response, request)
  }

  /** Compresses a response if it is long, its type is compressible, and the request accepts one of the coder's codings. */
  #compress(response: HandlerResult, request: HttpRequest): HandlerResult | Promise<HttpResponse> {
    const { coder, bytesMin } = this.#options
    if ('upgrade' in response || isShort(response.body, bytesMin)) return response
    if (request.method === 'HEAD' || !COMPRESSIBLE.test(response.headers['content-type'] ?? ''))
      return response

    const { status, body, taken, sent } = response
    const varying = this.#withVary(response.headers)
    const accepted = preferredCodings(request.headers['accept-encoding'], coder.codings)
    if (accepted.length === 0) return { status, headers: varying, body, taken, sent }

    const coding = coder.choose(accepted, isStream(body) ? undefined : partsOf(body))
    const headers = { ...varying, 'content-encoding': coding }
    if (isStream(body)) return { status, headers, body: coder.encode(coding, body), taken, sent }

    const parts = partsOf(body)
    const cached = coder.cached(coding, parts)
    if (cached !== undefined) return { status, headers, body: cached, taken, sent }

    // Call `taken` right after the compression, so that the producer can reuse the bytes while the caller reads.
    return this.#compressInTurn(coding, parts, request)
      .finally(taken)
      .then((coded) => (coded === undefined ? DISCONNECTED : { status, headers, body: coded, sent }))
  }

  /** Compresses a body when it is the caller's turn. Returns undefined if the caller disconnects before that. */
  async #compressInTurn(
    coding: string,
    body: ByteParts,
    request: HttpRequest,
  ): Promise<ByteParts | undefined> {
    const { coder, callerKeyOf } = this.#options
    const caller = callerKeyOf(request)
    const bytes = sizeOf(body)
    this.#queued.forceAcquire(caller, bytes)

    const isRunning =
      this.#running.tryAcquire(caller) ||
      (await this.#running.acquire({ caller, signal: request.signal })) === 'acquired'
    try {
      return isRunning ? await coder.compress(coding, body) : undefined
    } finally {
      if (isRunning) this.#running.release(caller)
      this.#queued.release(caller, bytes)
    }
  }

  /** Adds `Vary` to a response's headers. JSON-RPC responses for the same block share one object, and so does the result. */
  #withVary(original: Headers): Headers {
    if (this.#lastHeaders?.original !== original)
      this.#lastHeaders = { original, withVary: { ...original, vary: 'Accept-Encoding' } }
    return this.#lastHeaders.withVary
  }
}

/** Returns true if a body is too short to compress. A stream never is, because its length is unknown. */
function isShort(body: HttpResponse['body'], bytesMin: number): boolean {
  if (typeof body === 'string' || body instanceof Uint8Array) return body.length < bytesMin
  return !isStream(body) && sizeOf(body) < bytesMin
}

function partsOf(body: BufferedBody): ByteParts {
  return typeof body === 'string' || body instanceof Uint8Array ? [body] : body
}

/**
 * Returns those of `codings` to which `Accept-Encoding` gives the highest weight. There are none if none is acceptable,
 * or if the caller prefers `identity`. As in geth, `*` is ignored.
 */
function preferredCodings(field: string | undefined, codings: readonly string[]): string[] {
  if (field === undefined) return []

  const weights = new Map<string, number>()
  for (const item of field.toLowerCase().split(',')) {
    const [name = '', parameter = ''] = item.split(';', 2)
    const coding = name.trim() === 'x-gzip' ? 'gzip' : name.trim() // RFC 9110 §8.4.1.3
    weights.set(coding, Number(/^\s*q=([\d.]+)\s*$/.exec(parameter)?.[1] ?? 1) || 0)
  }

  const weightOf = (coding: string): number => weights.get(coding) ?? 0
  const highest = Math.max(weightOf('identity'), ...codings.map(weightOf))
  return highest > 0 ? codings.filter((coding) => weightOf(coding) === highest) : []
}
