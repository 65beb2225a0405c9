/**
 * HTTP/1.1 on one connection. node:http parses the requests and frames the responses, but gets only one request at a
 * time: a whole head, and then bytes up to an empty line or the declared end of the body. Incomplete heads and pipelined
 * requests therefore wait here, where they are counted and limited. If Node's parser sees a request end elsewhere, the
 * request is rejected.
 *
 * Every rejection ends the connection, because the following bytes cannot be trusted to be a request.
 */
import { STATUS_CODES, validateHeaderName, validateHeaderValue } from 'node:http'
import type { Socket } from 'node:net'
import type { ByteParts } from '#base/lib/bytes.ts'
import { type HttpResponse, type HttpUpgrade, plain } from '#base/io/net/http.ts'
import { Deadline } from '#base/io/node/http/connection/deadline.ts'
import {
  type Channel,
  Exchange,
  type ExchangeOwner,
  overloaded,
  REQUEST_TIMEOUT,
} from '#base/io/node/http/exchange.ts'
import { append, releaseRead, retain } from '#base/io/node/http/retained-bytes.ts'
import { lastResponse } from '#base/io/node/net/last-response.ts'
import { coalesceParts } from '#base/io/node/net/direct/pieces.ts'
import { canBeginHead, checkHead, withoutUpgrade } from './head.ts'
import { type Parsed, Parser } from './parser.ts'

const NOTHING = Buffer.alloc(0)
/** Ends a head, and a chunked body. */
const EMPTY_LINE = Buffer.from('\r\n\r\n')
/** The start of HTTP/2's connection preface (RFC 9113 §3.4). */
const HTTP2_PREFACE = Buffer.from('PRI * HTTP/2.0')
/** The bytes with which every response begins. */
const RESPONSE_START = 'HTTP/1.1 '
/** A parser may keep parts of its last head, so it is replaced after a longer one. */
const KEPT_HEAD_BYTES_MAX = 4_096

export interface Http1Owner extends ExchangeOwner {
  readonly socket: Socket
  readonly isHalfClosed: boolean
  /** Bytes that the OS has not accepted yet. The owner calls `onFlushed` when none are left. */
  readonly unreadBytes: number
  write(parts: ByteParts): void
  end(): void
  discard(bytes: Buffer): void
  /** @param early bytes that have been read, and belong to the new protocol */
  handOver(createOwner: HttpUpgrade['upgrade'], early: Buffer): void
  startHttp2(early: Buffer): void
}

/** The request in progress. */
interface Current extends Parsed {
  readonly exchange: Exchange
  /** The declared length of the body. */
  readonly bodyBytes: number | undefined
  /** The bytes of the body that have not been parsed yet, or undefined if it is chunked. */
  leftBytes: number | undefined
  /** The framing of a chunked body: all of it, and what has come since the last data. */
  framingBytes: number
  textBytes: number
  readonly needsNewParser: boolean
  callbacks: Pick<HttpResponse, 'taken' | 'sent'> | undefined
  upgrade: HttpUpgrade['upgrade'] | undefined
}

export class Http1Connection implements Channel {
  heldBytes = 0
  readonly #owner: Http1Owner
  /** Applies between requests. */
  readonly #deadline: Deadline
  /** Created by the first bytes, so that a silent connection costs little. */
  #parser: Parser | undefined
  #unparsed: Buffer = NOTHING
  /** The bytes of an incomplete head in which its end cannot begin. */
  #searchedBytes = 0
  #current: Current | undefined
  /** True once no further bytes will be parsed. */
  #isDiscarding = false
  /** How many bytes of the next response `#probe` has written. */
  #probedBytes = 0
  #onFlushed: (() => void) | undefined

  constructor(owner: Http1Owner) {
    this.#owner = owner
    this.#deadline = new Deadline(owner.host)
    this.#deadline.forHead()
  }

  /** True while a request waits for the server, or gets a streamed response. */
  get isBusy(): boolean {
    const current = this.#current
    if (current === undefined || current.response.writableEnded) return false
    return current.exchange.isServersTurn || !current.exchange.isReceiving
  }
  get isIdle(): boolean {
    return this.#current === undefined && this.#unparsed.length === 0
  }

  onBytes(bytes: Buffer): void {
    if (this.#isDiscarding) return this.#owner.discard(bytes)
    const all = this.#unparsed.length === 0 ? bytes : append(this.#unparsed, bytes)
    if (all !== bytes) releaseRead(bytes)
    this.#unparsed = all
    this.#advance()
    // A parser copies what it keeps. Without one, the bytes may have gone to HTTP/2.
    if (this.#parser !== undefined && this.#unparsed.buffer !== all.buffer) releaseRead(all)
  }

  onHalfClosed(): void {
    this.#advance()
    this.#probe()
    this.#probe() // the reset of a local caller has already arrived
  }

  onFlushed(): void {
    const done = this.#onFlushed
    this.#onFlushed = undefined
    done?.()
  }

  sweep(): void {
    this.#count() // a paused socket may have buffered more on its own
    this.#probe()
    if (this.#current !== undefined) return this.#current.exchange.sweep()
    if (!this.#deadline.isExpired) return
    if (this.isIdle) this.#owner.socket.destroy()
    else this.#reject(REQUEST_TIMEOUT)
  }

  /** Frees the request bytes. A response in progress says that it is the last (RFC 9112 §9.6). */
  shed(): void {
    if (this.#current?.exchange.isReceiving === false) this.onRejected()
    else this.#reject(overloaded(this.#owner.host))
  }

  close(): void {
    const current = this.#current
    this.#current = undefined
    this.onRejected()
    this.#parser?.destroy()
    current?.callbacks?.taken?.()
    current?.exchange.close()
  }

  onWaited(): void {
    this.#advance()
  }

  onRejected(): void {
    this.#isDiscarding = true
    this.#unparsed = NOTHING
    this.#owner.socket.resume()
    this.#count()
  }

  sendContinue(): void {
    this.#current?.response.writeContinue()
  }

  sendHead(status: number, headers: HttpResponse['headers'], length: number | undefined): void {
    const { request, response } = this.#current as Current
    const fields: (string | number)[] = []
    if (length === undefined) validateHeaders(headers)
    for (const name in headers) fields.push(name, headers[name] as string)
    if (length !== undefined) fields.push('content-length', length)
    if (this.#isDiscarding || this.#owner.host.draining || !request.complete)
      fields.push('connection', 'close')
    response.writeHead(status, STATUS_CODES[status], fields)
  }

  write(parts: ByteParts, done: () => void): void {
    const { response } = this.#current as Current
    const pieces = coalesceParts(parts)
    const last = pieces.pop() ?? NOTHING
    for (const piece of pieces) response.write(piece)
    response.write(last, done)
  }

  end(parts: ByteParts, callbacks?: Current['callbacks']): void {
    const current = this.#current as Current
    const pieces = coalesceParts(parts)
    const last = pieces.pop()
    current.callbacks = callbacks
    for (const piece of pieces) current.response.write(piece)
    current.response.on('finish', this.#onFinish).end(last)
  }

  upgrade({ headers, protocol, upgrade }: HttpUpgrade): void {
    const current = this.#current as Current
    validateHeaders(headers)
    current.response.writeHead(101, { ...headers, upgrade: protocol, connection: 'upgrade' })
    current.upgrade = upgrade
  }

  abort(): void {
    const { socket } = this.#owner
    // Without chunks, a truncated body would look complete after a clean close.
    if (this.#current?.response.chunkedEncoding || 'encrypted' in socket) socket.destroy()
    else socket.resetAndDestroy()
  }

  /** Parses until a request has to wait for the server or for more bytes. */
  #advance(): void {
    while (!this.#isDiscarding && (this.#current ? this.#parseBody(this.#current) : this.#parseHead()));
    if (this.#isDiscarding) return
    const { socket, host, isHalfClosed } = this.#owner
    const exchange = this.#current?.exchange
    if (isHalfClosed && (exchange === undefined || (exchange.isReceiving && !exchange.isServersTurn)))
      return this.#owner.end()
    this.#unparsed = retain(this.#unparsed)
    if (exchange !== undefined && this.#unparsed.length > host.limits.pipelinedBytesMax) socket.pause()
    else if (socket.isPaused()) socket.resume()
    this.#count()
  }

  /** Returns true if it has made progress. */
  #parseHead(): boolean {
    const bytes = this.#unparsed
    if (bytes.length < EMPTY_LINE.length || !this.#startParser()) return false
    const { limits } = this.#owner.host
    if (this.#searchedBytes === 0) this.#deadline.forHead()
    if (!canBeginHead(bytes)) return this.#reject(errorOf(400))
    const end = bytes.indexOf(EMPTY_LINE, this.#searchedBytes)
    const length = this.#lengthUpTo(end)
    if (length > limits.headBytesMax) return this.#reject(errorOf(431))
    this.#searchedBytes = end < 0 ? length : 0
    if (end < 0) return false
    const parsed = this.#parseWholeHead(length) ?? 400
    if (typeof parsed === 'number') return this.#reject(errorOf(parsed))
    const head = checkHead(parsed.request, limits.headersMax)
    if (typeof head === 'number') return this.#reject(errorOf(head))
    const { request, response } = parsed
    if (request.complete !== (head.length === 0)) return this.#reject(errorOf(400))
    const exchange = new Exchange(head, this.#owner, this)
    const current = {
      request,
      response,
      exchange,
      bodyBytes: head.length,
      leftBytes: head.length,
      framingBytes: 0,
      textBytes: 0,
      // Node's parser expects to be discarded after an offer to upgrade.
      needsNewParser: 'upgrade' in request.headers || length > KEPT_HEAD_BYTES_MAX,
      callbacks: undefined,
      upgrade: undefined,
    }
    this.#current = current
    // If the whole body is here, the connection can stay open even if the gate rejects the request.
    if ((head.length ?? Infinity) <= this.#unparsed.length) this.#parseMore(current)
    if (!this.#isDiscarding) exchange.start()
    return true
  }

  /** Ignores an offer to upgrade (RFC 9110 §7.8) if the length of the body is not declared. */
  #parseWholeHead(length: number): ReturnType<Parser['parse']> {
    const bytes = this.#unparsed
    const parsed = this.#parse(length)
    const headers = typeof parsed === 'object' ? parsed.request.headers : {}
    if (!('upgrade' in headers && 'transfer-encoding' in headers)) return parsed
    return this.#renewParser().parse(withoutUpgrade(bytes.subarray(0, length)))
  }

  /** Returns false if the connection carries HTTP/2, or if its first bytes do not tell yet. */
  #startParser(): boolean {
    if (this.#parser !== undefined) return true
    const start = this.#unparsed.subarray(0, HTTP2_PREFACE.length)
    if (start.equals(HTTP2_PREFACE)) this.#owner.startHttp2(this.#unparsed)
    if (start.equals(HTTP2_PREFACE.subarray(0, start.length))) return false
    this.#renewParser()
    return true
  }

  #renewParser(): Parser {
    this.#parser?.destroy()
    this.#parser = new Parser(this.#owner.host.parserServer, (pieces, done) => this.#send(pieces, done))
    return this.#parser
  }

  /** Passes the body on to the exchange. Returns true if it has made progress. */
  #parseBody(current: Current): boolean {
    const { request, exchange } = current
    if (!exchange.wantsBody) return false
    if (request.readableLength > 0) passOn(request.read() as Buffer, current)
    else if (request.complete) exchange.onEnd()
    else return this.#parseMore(current)
    return true
  }

  #parseMore(current: Current): boolean {
    const { request, leftBytes } = current
    const { chunkFramingBytesMax, chunkTextBytesMax } = this.#owner.host.limits
    // Chunks are parsed in slices, so that the parser never gets much more text than the limit.
    const end =
      leftBytes === undefined ? this.#unparsed.subarray(0, chunkTextBytesMax).indexOf(EMPTY_LINE) : -1
    const length =
      leftBytes === undefined
        ? this.#lengthUpTo(end, chunkTextBytesMax)
        : Math.min(leftBytes, this.#unparsed.length)
    const result = length === 0 ? undefined : this.#parse(length)
    if (result !== undefined) return this.#reject(errorOf(typeof result === 'number' ? result : 400))
    if (leftBytes !== undefined) {
      current.leftBytes = leftBytes - length
      if (request.complete !== (length === leftBytes)) return this.#reject(errorOf(400))
    } else if (length > 0) {
      // Each empty line in the data costs a call of the parser, and is charged like a chunk.
      const charge = end < 0 ? 0 : EMPTY_LINE.length
      current.framingBytes += length - request.readableLength + charge
      current.textBytes = request.readableLength > 0 ? 0 : current.textBytes + length
      if (current.framingBytes > chunkFramingBytesMax || current.textBytes > chunkTextBytesMax)
        current.exchange.rejectAsTooLarge()
    }
    return length > 0
  }

  /** Returns the bytes up to the end of an empty line at `at`. If there is none, keeps back what could begin one. */
  #lengthUpTo(at: number, searchedBytesMax = Infinity): number {
    if (at >= 0) return at + EMPTY_LINE.length
    return Math.max(0, Math.min(this.#unparsed.length, searchedBytesMax) - EMPTY_LINE.length + 1)
  }

  #parse(length: number): ReturnType<Parser['parse']> {
    const bytes = this.#unparsed
    const isAll = length === bytes.length
    this.#unparsed = isAll ? NOTHING : bytes.subarray(length)
    return (this.#parser as Parser).parse(isAll ? bytes : bytes.subarray(0, length))
  }

  #reject(response: HttpResponse<string>): false {
    if (this.#current !== undefined) {
      this.#current.exchange.reject(response)
      return false
    }
    // Node has no response object for a request that it could not parse.
    const { status, headers, body } = response
    const { cors, identityHeaders } = this.#owner.host
    const fields = { ...cors(headers, undefined), ...(status === 400 && identityHeaders) }
    this.#owner.write([lastResponse(status, fields, body)])
    this.#owner.end()
    return false
  }

  #send(pieces: Buffer[], done: () => void): void {
    if (this.#probedBytes > 0) pieces[0] = (pieces[0] as Buffer).subarray(this.#probedBytes)
    this.#probedBytes = 0
    this.#owner.write(pieces)
    if (this.#owner.unreadBytes === 0) done()
    else this.#onFlushed = done
  }

  readonly #onFinish = (): void => {
    const current = this.#current
    if (current === undefined || !this.#owner.socket.writable) return // `close` releases it
    this.#current = undefined
    this.#deadline.forClient()
    current.callbacks?.taken?.()
    current.callbacks?.sent?.()
    current.exchange.close()
    if (this.#isDiscarding) return this.#owner.end()
    if (current.upgrade !== undefined) return this.#owner.handOver(current.upgrade, this.#unparsed)
    if (this.#parser?.writableEnded || this.#owner.host.endsIdle) return this.#owner.end()
    if (current.needsNewParser) this.#renewParser()
    // A pipelined request waits for the next turn of the event loop, so that it cannot starve other connections.
    if (this.#unparsed.length > 0) setImmediate(() => this.#advance())
    else this.#advance()
  }

  /**
   * Writes the next byte of a response that is not ready yet. A half-closed connection still gets its response, as from
   * geth, and only a write tells it from a closed one: the reset that it causes fails a later write.
   */
  #probe(): void {
    const { isHalfClosed, unreadBytes } = this.#owner
    if (!isHalfClosed || unreadBytes > 0 || this.#current?.response.headersSent !== false) return
    if (this.#probedBytes < RESPONSE_START.length)
      this.#owner.write([RESPONSE_START.charAt(this.#probedBytes++)])
  }

  #count(): void {
    const { socket, host } = this.#owner
    const current = this.#current
    const parsedBytes = current ? current.request.readableLength + current.exchange.heldBytes : 0
    const unparsedBytes = this.#unparsed.length === 0 ? 0 : this.#unparsed.buffer.byteLength
    const change =
      (this.#isDiscarding ? 0 : parsedBytes + unparsedBytes + socket.readableLength) - this.heldBytes
    this.heldBytes += change
    if (change !== 0) host.onHeld(change)
  }
}

/** Passes on the parser's copy of some bytes of a body, and frees it if the exchange has copied it in turn. */
function passOn(bytes: Buffer, { exchange, bodyBytes }: Current): void {
  exchange.onData(bytes)
  if (bytes.length !== bodyBytes) releaseRead(bytes)
}

/** `writeHead` also validates, but if it throws for a status without a body, the 500 that follows loses its body. */
function validateHeaders(headers: HttpResponse['headers']): void {
  for (const [name, value] of Object.entries(headers)) {
    validateHeaderName(name)
    validateHeaderValue(name, value)
  }
}

function errorOf(status: number): HttpResponse<string> {
  return plain(status, STATUS_CODES[status] as string)
}
