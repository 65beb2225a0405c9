/**
 * One request and its response on an HTTP/2 stream. It follows the rules of an HTTP/1.1 connection, but a
 * rejection or a timeout ends only this stream.
 *
 *   gate ──▶ body ──▶ handling ──▶ responding ──▶ closed
 *     └────────┴──── rejected ─────────▲
 */
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ByteParts } from '#lib/bytes.ts'
import {
  type BufferedBody,
  type GateWait,
  type HttpGate,
  type HttpResponse,
  isStream,
  plain,
} from '#io/net/http.ts'
import { StreamPump } from '#io/net/stream-pump.ts'
import { Deadline } from '#io/node/http/connection/deadline.ts'
import type { ConnectionHost, HttpResult } from '#io/node/http/connection/host.ts'
import { INTERNAL_ERROR, isBodiless } from '#io/node/http/connection/response-writer.ts'
import { discardResponse } from '#io/node/http/connection/streamed-response.ts'
import { Request } from '#io/node/http/message/request.ts'
import { GrowingBuffer } from '#io/node/http/message/request-body.ts'
import { METHODS, type RequestHead } from '#io/node/http/message/request-head.ts'
import {
  overloaded,
  REQUEST_TIMEOUT,
  type Rejection,
  tooLarge,
} from '#io/node/http/message/request-reader.ts'
import { coalesceParts } from '#io/node/net/direct/pieces.ts'

/** A response is written in pieces, so that the progress of a slow client is visible. */
const PIECE_BYTES = 64 * 1024

export interface ExchangeOwner {
  readonly remote: string
  readonly host: ConnectionHost
  onAdmitted(): void
  onHeld(changeBytes: number): void
  onUnread(changeBytes: number): void
  onEnded(exchange: Http2Exchange): void
}

type Head = Pick<RequestHead, 'method' | 'target' | 'headers' | 'length' | 'chunked'>

export class Http2Exchange {
  heldBytes = 0
  unreadBytes = 0
  readonly #stream: ServerHttp2Stream
  readonly #owner: ExchangeOwner
  readonly #head: Head
  readonly #request: Request
  readonly #deadline: Deadline
  #phase: 'gate' | 'body' | 'handling' | 'responding' | 'closed' = 'gate'
  #body: GrowingBuffer | undefined
  #pump: StreamPump | undefined
  #isAdmitted = false
  #isComplete = false

  constructor(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, owner: ExchangeOwner) {
    this.#stream = stream
    this.#owner = owner
    this.#head = headOf(headers, stream)
    this.#request = new Request(this.#head, owner)
    this.#deadline = new Deadline(owner.host)
    stream.on('error', () => {}) // a reset; `close` follows
    stream.on('close', () => this.abort())
  }

  get isHandling(): boolean {
    return this.#phase === 'handling' || this.#phase === 'gate'
  }

  start(): void {
    const { gate, limits } = this.#owner.host
    const { method, target, length } = this.#head
    if (!METHODS.includes(method)) return this.#respond(plain(501, 'Not Implemented'))
    if (!target.startsWith('/')) return this.#respond(plain(400, 'Bad Request'))
    if (length > limits.bodyBytesMax) return this.#reject(tooLarge(this.#head, limits.bodyBytesMax))
    const verdict = gate?.enter(this.#request)
    this.#isAdmitted = verdict === undefined || verdict instanceof Promise
    if (this.#isAdmitted) this.#owner.onAdmitted()
    const isShort = !this.#head.chunked && length <= limits.pipelinedBytesMax
    if (verdict instanceof Promise && isShort) this.#readWhileWaiting(verdict)
    else this.#afterGate(verdict, () => this.#readBody())
  }

  /** Reads a short body during the wait, and shows it to the gate. */
  #readWhileWaiting(wait: GateWait): void {
    this.#readBody()
    this.#afterGate(wait, () => {})
    this.#stream.resume().on('end', () => {
      if (this.#phase === 'gate' && this.#body !== undefined)
        this.#owner.host.gate?.arrived?.(this.#request, this.#body.bytes)
    })
  }

  sweep(): void {
    if (this.#phase === 'gate') this.#hold(this.#body) // the stream may have buffered more on its own
    if (!this.#deadline.isExpired) return
    if (this.#phase === 'body') this.#reject(REQUEST_TIMEOUT)
    else this.abort()
  }

  /** Frees this stream's memory. */
  shed(): void {
    if (this.#phase === 'body' || this.#phase === 'gate') this.#reject(overloaded(this.#owner.host.gate))
    else this.abort()
  }

  /** Resets the stream unless it has ended, and releases everything that it holds. */
  abort(cause = new Error('stream aborted')): void {
    if (this.#phase === 'closed') return
    this.#phase = 'closed'
    this.#stream.destroy(cause) // `close` would end the body first, so that it looks complete
    this.#pump?.cancel()
    if (!this.#isComplete) this.#request.abort()
    this.#hold(undefined)
    this.#setUnread(0)
    if (this.#isAdmitted) this.#owner.host.gate?.left(this.#request)
    this.#owner.onEnded(this)
  }

  /** Applies a verdict of the gate. While the request waits, flow control stops its body. */
  #afterGate(verdict: ReturnType<HttpGate['enter']>, proceed: () => void): void {
    if (verdict === undefined) return proceed()
    if (!(verdict instanceof Promise)) return this.#respond(verdict)
    this.#phase = 'gate'
    this.#deadline.clear()
    this.#stream.pause()
    void verdict.then((result) => {
      if (this.#phase !== 'gate') return
      if (typeof result === 'object') return this.#respond(result)
      this.#request.waitedMs = result
      this.#phase = 'body'
      this.#deadline.forBody()
      this.#stream.resume()
      proceed()
      if (this.#stream.readableEnded) this.#dispatch()
    })
  }

  #readBody(): void {
    this.#phase = 'body'
    this.#body = new GrowingBuffer()
    this.#deadline.forBody()
    if (this.#head.headers['expect'] === '100-continue' && this.#isOpen())
      this.#stream.additionalHeaders({ ':status': 100 })
    this.#stream.on('data', (bytes: Buffer) => this.#onData(bytes))
    this.#stream.on('end', () => this.#dispatch())
  }

  #onData(bytes: Buffer): void {
    const body = this.#body
    if (body === undefined) return
    const { gate, limits } = this.#owner.host
    const { chunked, length } = this.#head
    const lengthMax = chunked ? limits.bodyBytesMax : length
    if (body.length + bytes.length > lengthMax) return this.#reject(tooLarge(this.#head, limits.bodyBytesMax))
    body.add(bytes, 0, bytes.length, lengthMax)
    this.#hold(body)
    if (chunked && this.#phase === 'body')
      this.#afterGate(gate?.grown?.(this.#request, body.length), () => {})
  }

  #dispatch(): void {
    // A reset also ends the readable side.
    if (this.#phase !== 'body' || this.#body === undefined || !this.#isOpen()) return
    this.#request.body = this.#body.bytes
    this.#hold(undefined)
    this.#phase = 'handling'
    this.#deadline.clear()
    const fail = (): void => this.#respond(INTERNAL_ERROR) // a bug that the handler has logged
    try {
      const response = this.#owner.host.handler(this.#request)
      if (response instanceof Promise) response.then((late) => this.#respond(late), fail)
      else this.#respond(response)
    } catch {
      fail()
    }
  }

  #reject({ status, text }: Rejection): void {
    this.#respond(plain(status, text))
  }

  #respond(response: HttpResult): void {
    if (!this.#isOpen()) {
      discardResponse(response)
      return this.abort()
    }
    if ('upgrade' in response) return this.#respond(INTERNAL_ERROR)
    const isUnread = this.#phase === 'gate' || this.#phase === 'body'
    this.#phase = 'responding'
    if (isUnread) this.#discardBody()
    const { body, status } = response
    const hasBody = !isBodiless(status, this.#head)
    if (isStream(body) && hasBody) return this.#sendStreamed(response, body)
    const bytes = isStream(body) ? undefined : copyOf(body)
    discardResponse(response)
    const length = bytes === undefined || status === 204 ? {} : { 'content-length': String(bytes.length) }
    if (!this.#sendHead({ status, headers: { ...response.headers, ...length } }))
      return this.#respond(INTERNAL_ERROR)
    if (bytes === undefined || !hasBody) return this.#end()
    this.#write(bytes, () => {
      this.#end()
      response.sent?.()
    })
  }

  #sendStreamed(response: HttpResponse, body: ByteStream): void {
    this.#pump = new StreamPump(body, {
      begin: () => void (this.#sendHead(response) || this.abort()),
      send: (parts, taken) => this.#write(copyOf(parts), taken),
      end: () => this.#end(),
      over: () => response.taken?.(),
      broke: (cause, begun) => {
        this.#owner.host.onBroken(cause)
        if (begun) this.abort()
        else this.#respond(INTERNAL_ERROR)
      },
    })
    this.#pump.pull()
  }

  /** Returns false if a header is invalid or the stream has ended. */
  #sendHead({ status, headers }: Pick<HttpResponse, 'status' | 'headers'>): boolean {
    try {
      this.#stream.respond({
        ...this.#owner.host.cors(headers, this.#head.headers['origin']),
        ':status': status,
      })
      return true
    } catch {
      return false
    }
  }

  /** Writes the bytes at the client's pace, and calls `done` asynchronously unless the stream ends first. */
  #write(bytes: Buffer, done: () => void): void {
    this.#deadline.forClient()
    if (this.#isOpen()) this.#setUnread(bytes.length)
    if (!this.#isOpen()) return
    this.#stream.write(bytes.subarray(0, PIECE_BYTES), (error) => {
      if (error || !this.#isOpen()) return this.abort()
      if (bytes.length > PIECE_BYTES) return this.#write(bytes.subarray(PIECE_BYTES), done)
      this.#setUnread(0)
      this.#deadline.clear()
      setImmediate(done)
    })
  }

  #end(): void {
    this.#isComplete = true
    this.#deadline.forClient()
    this.#stream.end()
  }

  /** Discards the rest of a rejected request, within the listener's budget, so that the client reads the response. */
  #discardBody(): void {
    this.#hold(undefined)
    this.#stream.resume().on('data', ({ length }: Buffer) => {
      if ((this.#owner.host.droppableBytes -= length) < 0 && this.#isComplete)
        this.#stream.close(constants.NGHTTP2_NO_ERROR)
    })
  }

  #isOpen(): boolean {
    return this.#phase !== 'closed' && !this.#stream.destroyed && !this.#stream.closed
  }

  #hold(body: GrowingBuffer | undefined): void {
    this.#body = body
    const bufferedBytes = this.#phase === 'gate' ? this.#stream.readableLength : 0
    const change = (body?.heldBytes ?? 0) + bufferedBytes - this.heldBytes
    this.heldBytes += change
    if (change !== 0) this.#owner.onHeld(change)
  }

  #setUnread(bytes: number): void {
    const change = bytes - this.unreadBytes
    this.unreadBytes = bytes
    if (change !== 0) this.#owner.onUnread(change)
  }
}

/** Translates the head to HTTP/1.1, in which a body of unknown length is chunked. */
function headOf(given: IncomingHttpHeaders, { endAfterHeaders }: ServerHttp2Stream): Head {
  const headers: Record<string, string | undefined> = Object.create(null)
  for (const [name, value] of Object.entries(given)) if (!name.startsWith(':')) headers[name] = String(value)
  headers['host'] ??= given[':authority']
  const chunked = headers['content-length'] === undefined && !endAfterHeaders
  if (chunked) headers['transfer-encoding'] = 'chunked'
  const length = Number(headers['content-length'] ?? 0)
  return { method: given[':method'] ?? '', target: given[':path'] ?? '', headers, length, chunked }
}

/** Copies a body, whose bytes the handler may reuse while the client still reads. */
function copyOf(body: BufferedBody): Buffer {
  const parts: ByteParts = typeof body === 'string' || body instanceof Uint8Array ? [body] : body
  return Buffer.concat(coalesceParts(parts))
}
