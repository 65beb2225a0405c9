/**
 * One request and its response, in HTTP/1.1 or HTTP/2. An exchange asks the gate (the listener's admission
 * control) to admit the request, collects the body within the limits, and calls the handler.
 *
 *   gate ──▶ body ──▶ handling ──▶ responding ──▶ closed
 *     └────────┴──── rejected ─────────▲
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import {
  type BufferedBody,
  type HttpGate,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  offersUpgrade,
  plain,
} from '#base/io/net/http.ts'
import { StreamPump } from '#base/io/net/stream-pump.ts'
import { lengthOf } from '#base/io/node/net/pieces.ts'
import { Deadline } from './connection/deadline.ts'
import type { ConnectionHost, HttpResult } from './connection/host.ts'
import { Request, type RequestHead } from './request.ts'
import { releaseRead, retain, viewOf } from './retained-bytes.ts'

/**
 * The methods that reach the handler, which decides which of them a target supports. Any other is rejected
 * with 501.
 */
const METHODS = ['POST', 'GET', 'OPTIONS', 'HEAD', 'PUT', 'DELETE', 'PATCH']
const INTERNAL_ERROR = plain(500, 'internal error')
export const REQUEST_TIMEOUT = plain(408, 'request timed out')
/** The initial size of a body's buffer. */
const CAPACITY_MIN = 4_096
const NOTHING = new Uint8Array(0)

/** The connection of an exchange. */
export interface ExchangeOwner {
  readonly host: ConnectionHost
  readonly remote: string
  /** Called when the gate has admitted a request, or has let it wait. */
  onAdmitted(): void
}

/**
 * The protocol-specific side of an exchange, which HTTP/1.1 and HTTP/2 each implement. A channel calls the
 * exchange's `close` once the response is over or the caller has disconnected.
 */
export interface Channel {
  /** Called when a wait at the gate has ended, which changes `wantsBody` and `heldBytes`. */
  onWaited(): void
  /** Called before the response to a request that breaks a rule or a limit. */
  onRejected?(): void
  sendContinue(): void
  /**
   * Sends the status and headers. `length` is undefined if no content-length is to be sent. @throws if a
   * header is invalid
   */
  sendHead(status: number, headers: HttpResponse['headers'], length: number | undefined): void
  /** Sends parts of a stream, and calls `done` asynchronously once the caller has accepted them. */
  write(parts: ByteParts, done: () => void): void
  /**
   * Sends the last parts. Calls `taken` once their memory is no longer needed, and `sent` once they have been
   * sent.
   */
  end(parts: ByteParts, callbacks?: Pick<HttpResponse, 'taken' | 'sent'>): void
  /** Sends the head of a 101 response. Only HTTP/1.1 supports this. @throws if a header is invalid */
  upgrade?(response: HttpUpgrade): void
  /** Aborts the response in such a way that the caller cannot mistake it for a complete one. */
  abort(): void
}

export class Exchange {
  readonly #request: Request
  /** The declared length of the body, or undefined if it is chunked. */
  readonly #length: number | undefined
  readonly #owner: ExchangeOwner
  readonly #channel: Channel
  readonly #bodyDeadline: Deadline

  #phase: 'gate' | 'body' | 'handling' | 'responding' | 'closed' = 'body'
  /**
   * The body received so far. The buffer grows by doubling, so that a declared length costs no memory, and a
   * body that arrives byte by byte causes few copies.
   */
  #buffer: Uint8Array = NOTHING
  #bodyBytes = 0
  /** True once the whole body has arrived. */
  #hasBody = false
  #isAdmitted = false
  #isResponded = false
  #pump: StreamPump | undefined

  constructor(head: RequestHead, owner: ExchangeOwner, channel: Channel) {
    this.#request = new Request(head, owner.remote)
    this.#length = head.length
    this.#owner = owner
    this.#channel = channel
    this.#bodyDeadline = new Deadline(owner.host)
  }

  /** The memory of a body that the handler has not received yet. */
  get heldBytes(): number {
    return this.#buffer.length
  }

  /** True until the request has been passed to the handler or rejected. */
  get isReceiving(): boolean {
    return this.#phase === 'gate' || this.#phase === 'body'
  }

  /** True while the caller waits for the gate or the handler. */
  get isWaitingForServer(): boolean {
    return this.#phase === 'gate' || this.#phase === 'handling'
  }

  /**
   * True if the channel should pass on body bytes now. While the request waits at the gate, that is so only
   * for a short body of declared length, which lets the gate recognize a cheap request and admit it early.
   */
  get wantsBody(): boolean {
    if (this.#phase !== 'gate') return this.#phase === 'body'
    return !this.#hasBody && (this.#length ?? Infinity) <= this.#owner.host.limits.pipelinedBytesMax
  }

  /** Checks the request's head, and asks the gate to admit the request. */
  start(): void {
    const { gate, limits } = this.#owner.host
    if (!METHODS.includes(this.#request.method)) return this.reject(plain(501, 'Not Implemented'))
    if ((this.#length ?? 0) > limits.bodyBytesMax) return this.rejectAsTooLarge()

    const decision = gate?.enter(this.#request)
    this.#isAdmitted = decision === undefined || decision instanceof Promise
    if (this.#isAdmitted) this.#owner.onAdmitted()

    this.#bodyDeadline.forBody()
    this.#applyGateDecision(decision)
    if (this.wantsBody) this.#sendContinueIfExpected()
  }

  /** Adds bytes to the body. If they are the whole body, it keeps them without a copy. */
  onData(bytes: Buffer): void {
    const { gate, limits } = this.#owner.host
    const lengthMax = this.#length ?? limits.bodyBytesMax
    const needed = this.#bodyBytes + bytes.length
    if (needed > lengthMax) return this.rejectAsTooLarge()

    if (bytes.length === this.#length) {
      this.#buffer = viewOf(retain(bytes))
    } else {
      if (needed > this.#buffer.length) this.#growBuffer(needed, lengthMax)
      this.#buffer.set(bytes, this.#bodyBytes)
    }
    this.#bodyBytes = needed

    // Ask the gate again as a chunked body grows, because its size was unknown at admission.
    if (this.#length === undefined && this.#phase === 'body')
      this.#applyGateDecision(gate?.grown?.(this.#request, needed))
  }

  onEnd(): void {
    this.#hasBody = true
    if (this.#phase === 'body') this.#dispatch()
    else if (this.#phase === 'gate') this.#owner.host.gate?.arrived?.(this.#request, this.#body)
  }

  /** Rejects the request with 408 if its body is overdue. The connection calls this periodically. */
  sweep(): void {
    if (this.#phase === 'body' && this.#bodyDeadline.isExpired) this.reject(REQUEST_TIMEOUT)
  }

  reject(response: HttpResponse<BufferedBody>): void {
    this.#channel.onRejected?.()
    this.#respond(response)
  }

  /** Rejects the request with 413, in geth's wording. */
  rejectAsTooLarge(): void {
    const { bodyBytesMax } = this.#owner.host.limits
    this.reject(plain(413, `content length too large (${this.#length ?? 'chunked'}>${bodyBytesMax})`))
  }

  /**
   * Releases everything that the exchange holds. If the handler is still running, the request leaves the gate only
   * when that has finished. The gate's limits therefore bound the work of cancelled requests too.
   */
  close(): void {
    if (this.#phase === 'closed') return

    const isHandling = this.#phase === 'handling'
    this.#phase = 'closed'
    this.#buffer = NOTHING
    this.#pump?.cancel()
    if (!this.#isResponded) this.#request.abort()
    if (!isHandling) this.#leaveGate()
  }

  #leaveGate(): void {
    if (this.#isAdmitted) this.#owner.host.gate?.left(this.#request)
    this.#isAdmitted = false
  }

  get #body(): Uint8Array {
    return this.#bodyBytes === this.#buffer.length ? this.#buffer : this.#buffer.subarray(0, this.#bodyBytes)
  }

  #growBuffer(needed: number, lengthMax: number): void {
    const grown = new Uint8Array(Math.min(lengthMax, Math.max(CAPACITY_MIN, 2 * this.heldBytes, needed)))
    grown.set(this.#buffer)
    releaseRead(this.#buffer)
    this.#buffer = grown
  }

  #sendContinueIfExpected(): void {
    if (this.#request.headers['expect']?.toLowerCase() === '100-continue') this.#channel.sendContinue()
  }

  /**
   * Acts on the gate's decision: undefined admits the request, a response rejects it, and a promise makes it wait. The
   * promise resolves with a response, or with the time that the request has waited before its admission.
   */
  #applyGateDecision(decision: ReturnType<HttpGate['enter']>): void {
    if (decision === undefined) return
    if (!(decision instanceof Promise)) return this.#respond(decision)

    this.#phase = 'gate'
    const isBodyRequested = this.wantsBody || this.#bodyBytes > 0
    void decision.then((result) => {
      if (this.#phase !== 'gate') return

      if (typeof result === 'object') {
        this.#respond(result)
      } else {
        this.#request.waitedMs = result
        this.#phase = 'body'
        this.#bodyDeadline.forBody()
        if (this.#hasBody) this.#dispatch()
        else if (!isBodyRequested) this.#sendContinueIfExpected()
      }
      this.#channel.onWaited()
    })
  }

  /** Queues the complete request for the handler. */
  #dispatch(): void {
    this.#request.body = this.#body
    this.#buffer = NOTHING
    this.#phase = 'handling'
    this.#owner.host.turn.handleSoon(() => this.#handle())
  }

  /** Calls the handler, and responds with its result. */
  #handle(): void {
    const { host } = this.#owner
    let result: HttpResult | Promise<HttpResult>
    try {
      result = host.handler(this.#request)
    } catch {
      result = INTERNAL_ERROR // a bug that the handler has logged; only this request fails
    }

    if (!(result instanceof Promise)) return host.turn.respondSoon(() => this.#respond(result))
    result.then(
      (late) => this.#respond(late),
      () => this.#respond(INTERNAL_ERROR),
    )
  }

  /**
   * Sends a response: an upgrade, a stream or a buffered body. A 204, a 304 and the response to a HEAD request get
   * no body. If the exchange has closed meanwhile, the response is only released.
   */
  #respond(response: HttpResult): void {
    if (this.#phase === 'closed') {
      discard(response)
      return this.#leaveGate()
    }

    this.#phase = 'responding'
    this.#buffer = NOTHING

    if ('upgrade' in response) return this.#upgrade(response)

    const { body, status } = response
    const isEmpty = status === 204 || status === 304
    const isBodiless = isEmpty || this.#request.method === 'HEAD'
    if (isStream(body) && !isBodiless) return this.#stream(response, body)

    const parts = isStream(body) ? undefined : partsOf(body)
    const length = parts === undefined || isEmpty ? undefined : lengthOf(parts)
    const isHeadSent = this.#sendHead(response, length)
    if (isHeadSent && parts !== undefined && !isBodiless) return this.#end(parts, response)

    // The body is not sent, because the response may not have one or because its head was invalid.
    discard(response)
    if (isHeadSent) this.#end([])
  }

  #stream(response: HttpResponse, body: ByteStream): void {
    this.#pump = new StreamPump(body, {
      begin: () => {
        if (!this.#sendHead(response, undefined)) this.#pump?.cancel()
      },
      // Yield to the event loop, so that a stream that is always ready cannot starve other connections.
      send: (parts, taken) => this.#channel.write(parts, () => void setImmediate(taken)),
      end: () => this.#end([]),
      over: () => response.taken?.(),
      broke: (cause, begun) => {
        this.#owner.host.onBroken(cause)
        if (begun) this.#channel.abort()
        else this.#respond(INTERNAL_ERROR)
      },
    })
    this.#pump.pull()
  }

  /**
   * Sends the response's head. Returns false if a header is invalid, in which case the caller gets a 500
   * instead.
   */
  #sendHead(response: HttpResponse, length: number | undefined): boolean {
    try {
      const headers = this.#owner.host.cors(response.headers, this.#request.headers['origin'])
      this.#channel.sendHead(response.status, headers, length)
      return true
    } catch {
      if (response === INTERNAL_ERROR) this.#channel.abort()
      else this.#respond(INTERNAL_ERROR)
      return false
    }
  }

  #end(parts: ByteParts, response?: HttpResponse): void {
    this.#isResponded = true
    this.#channel.end(parts, response)
  }

  #upgrade(response: HttpUpgrade): void {
    if (this.#channel.upgrade === undefined || !offersUpgrade(this.#request, response.protocol))
      return this.#respond(INTERNAL_ERROR)

    try {
      this.#channel.upgrade(response)
      this.#end([])
    } catch {
      this.#respond(INTERNAL_ERROR)
    }
  }
}

/** Builds the response to a request that is dropped to free memory. */
export function overloaded({ gate }: ConnectionHost): HttpResponse<string> {
  return plain(503, gate?.shed?.() ?? 'service unavailable')
}

function partsOf(body: BufferedBody): ByteParts {
  return typeof body === 'string' || body instanceof Uint8Array ? [body] : body
}

/** Releases the body of a response that will not be sent. */
function discard(response: HttpResult): void {
  if ('upgrade' in response) return
  if (isStream(response.body)) response.body.cancel()
  response.taken?.()
}
