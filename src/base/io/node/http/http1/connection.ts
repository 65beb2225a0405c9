/**
 * HTTP/1.1 on one connection. node:http parses the requests and frames the responses, but this class decides
 * which bytes it gets, and gives it only one request at a time. It first passes a whole *head* (the request
 * line and headers). It then passes the body up to its declared length or, if it is chunked, up to the next
 * empty line. Incomplete heads and pipelined requests therefore wait here, where their memory is counted and
 * limited. If Node's parser disagrees about where a request ends, the request is rejected.
 *
 * Each request gets an *exchange*, which asks the *gate* (the listener's admission control) to admit it,
 * collects its body and calls the handler. The connection's *owner* holds the socket.
 *
 * Every rejection for breaking a rule or a limit ends the connection, because the following bytes cannot be
 * trusted to be a request.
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
import type { RequestHead } from '#base/io/node/http/request.ts'
import { append, releaseRead, retain } from '#base/io/node/http/retained-bytes.ts'
import { lastResponse } from '#base/io/node/net/last-response.ts'
import { coalesceParts } from '#base/io/node/net/pieces.ts'
import { canBeginHead, checkHead, hasHeader, withoutUpgrade } from './head.ts'
import { type Parsed, Parser } from './parser.ts'

const NOTHING = Buffer.alloc(0)
/** The bytes that end a head, and also a chunked body. */
const EMPTY_LINE = Buffer.from('\r\n\r\n')
/** The start of HTTP/2's connection preface (RFC 9113 §3.4). */
const HTTP2_PREFACE = Buffer.from('PRI * HTTP/2.0')
/** The bytes with which every response begins. */
const RESPONSE_START = 'HTTP/1.1 '
/**
 * A parser is replaced after a head longer than this, because it may keep parts of its last head in memory.
 */
const KEPT_HEAD_BYTES_MAX = 4_096
/** The most bytes of a chunked body that the parser gets at once. */
const CHUNKED_SLICE_BYTES = 1_024

/** The socket's side of an HTTP/1.1 connection, which HttpConnection implements. */
export interface Http1Owner extends ExchangeOwner {
  readonly socket: Socket
  readonly isHalfClosed: boolean
  /** True if the OS has accepted all written bytes. Otherwise the owner calls `onFlushed` when it has. */
  readonly isFlushed: boolean
  write(parts: ByteParts): void
  /** Offers the written bytes to the OS now, instead of at the end of the turn. */
  flush(): void
  end(): void
  discard(bytes: Buffer): void
  /**
   * Hands the socket to another protocol. @param early bytes that have been read, and belong to the new
   * protocol
   */
  handOver(createOwner: HttpUpgrade['upgrade'], early: Buffer): void
  startHttp2(early: Buffer): void
}

/** The request in progress. */
interface Current extends Parsed {
  readonly exchange: Exchange
  readonly headBytes: number
  /** The declared length of the body. */
  readonly bodyBytes: number | undefined
  /** The bytes of the body that have not been parsed yet, or undefined if it is chunked. */
  leftBytes: number | undefined
  /** The chunk sizes, extensions and trailers that have been parsed in this turn, in bytes. */
  framingBytes: number
  /** The framing bytes that have arrived since the last data. */
  textBytes: number
  /** True while the rest of a chunked body waits for the next iteration of the event loop. */
  isYielding: boolean
  readonly needsNewParser: boolean
  callbacks: Pick<HttpResponse, 'taken' | 'sent'> | undefined
  upgrade: HttpUpgrade['upgrade'] | undefined
}

export class Http1Connection implements Channel {
  /** The request bytes that no handler has received yet. */
  heldBytes = 0
  readonly #owner: Http1Owner
  /** The deadline that applies between requests. */
  readonly #deadline: Deadline

  /** Created by the first bytes, so that a silent connection costs little. */
  #parser: Parser | undefined
  #unparsed: Buffer = NOTHING
  /** How many bytes of an incomplete head have already been searched for its end. */
  #searchedBytes = 0
  #current: Current | undefined

  /** True once no further bytes will be parsed. */
  #isDiscarding = false
  /** How many bytes of `RESPONSE_START` have been written ahead of the next response, by `#probe`. */
  #probedBytes = 0
  #onFlushed: (() => void) | undefined

  constructor(owner: Http1Owner) {
    this.#owner = owner
    this.#deadline = new Deadline(owner.host)
    this.#deadline.forHead()
  }

  /** True while a request waits for the gate or the handler, or gets a streamed response. */
  get isBusy(): boolean {
    const current = this.#current
    if (current === undefined || current.response.writableEnded) return false
    return current.exchange.isWaitingForServer || !current.exchange.isReceiving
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

    // Free the buffer if it has been parsed completely, because a parser copies what it keeps. Without a
    // parser, HTTP/2 may have taken over the bytes.
    if (this.#parser !== undefined && this.#unparsed.buffer !== all.buffer) releaseRead(all)
  }

  onHalfClosed(): void {
    this.#advance()

    // Check twice whether the caller is still there. If a caller on this machine has closed its socket, the
    // reset that the first write provokes arrives in time to fail the second.
    this.#probe()
    this.#probe()
  }

  onFlushed(): void {
    const done = this.#onFlushed
    this.#onFlushed = undefined
    done?.()
  }

  /**
   * Enforces the deadlines, about twice a second. An idle connection that is overdue is closed, and an incomplete
   * request gets a 408.
   */
  sweep(): void {
    this.#count() // a paused socket may have buffered more on its own
    this.#probe()

    if (this.#current !== undefined) return this.#current.exchange.sweep()
    if (!this.#deadline.isExpired) return
    if (this.isIdle) this.#owner.socket.destroy()
    else this.#reject(REQUEST_TIMEOUT)
  }

  /**
   * Frees the request bytes, to relieve memory. A request that is still arriving gets a 503. A response in
   * progress is completed, as the last one on this connection (RFC 9112 §9.6).
   */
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

  /** Resumes parsing after the exchange has waited at the gate. */
  onWaited(): void {
    this.#advance()
  }

  /** Makes the current response the last one. All further input is read and discarded. */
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
    const { response } = current
    current.callbacks = callbacks
    response.on('finish', this.#onFinish)

    // Pass ASCII text as it is. Node then joins it with the head, and encodes both as one piece.
    const [text] = parts
    const isAscii = parts.length === 1 && typeof text === 'string' && Buffer.byteLength(text) === text.length
    if (isAscii) return void response.end(text, 'latin1')

    const pieces = coalesceParts(parts)
    const last = pieces.pop()
    for (const piece of pieces) response.write(piece)
    response.end(last)
  }

  upgrade({ headers, protocol, upgrade }: HttpUpgrade): void {
    const current = this.#current as Current
    validateHeaders(headers)
    current.response.writeHead(101, { ...headers, upgrade: protocol, connection: 'upgrade' })
    current.upgrade = upgrade
  }

  abort(): void {
    const { socket } = this.#owner
    this.#owner.flush()

    // Reset a plain socket if the response is not chunked, because its truncated body would look complete
    // after a clean close.
    if (this.#current?.response.chunkedEncoding || 'encrypted' in socket) socket.destroy()
    else socket.resetAndDestroy()
  }

  /** Parses until a request has to wait for the server or for more bytes. */
  #advance(): void {
    while (!this.#isDiscarding) {
      const hasProgressed = this.#current ? this.#parseBody(this.#current) : this.#parseHead()
      if (!hasProgressed) break
    }
    if (this.#isDiscarding) return

    // End the connection if it waits for bytes that a half-closed caller can no longer send.
    const { socket, host, isHalfClosed } = this.#owner
    const exchange = this.#current?.exchange
    const waitsForCaller = exchange === undefined || (exchange.isReceiving && !exchange.isWaitingForServer)
    if (isHalfClosed && waitsForCaller && !this.#current?.isYielding) return this.#owner.end()

    // Keep the unparsed bytes, and pause reading if too many are pipelined behind the current request.
    this.#unparsed = retain(this.#unparsed)
    if (exchange !== undefined && this.#unparsed.length > host.limits.pipelinedBytesMax) socket.pause()
    else if (socket.isPaused()) socket.resume()
    this.#count()
  }

  /**
   * Parses the next request's head, if it is complete, and starts its exchange. Returns true if it has made
   * progress.
   */
  #parseHead(): boolean {
    const bytes = this.#unparsed
    if (bytes.length < EMPTY_LINE.length || !this.#startParser()) return false

    // Find the end of the head. If it has not arrived, remember where to resume the search.
    const { host } = this.#owner
    const { limits } = host
    if (this.#searchedBytes === 0) this.#deadline.forHead()
    if (!canBeginHead(bytes)) return this.#reject(errorOf(400))
    const end = bytes.indexOf(EMPTY_LINE, this.#searchedBytes)
    const length = this.#lengthUpTo(end)
    if (length > limits.headBytesMax) return this.#reject(errorOf(431))
    if (length > limits.scarceHeadBytesMax && host.isLowOnMemory(length - this.#searchedBytes))
      return this.#reject(overloaded(host))
    this.#searchedBytes = end < 0 ? length : 0
    if (end < 0) return false

    // Parse and check the head. A number is the HTTP status with which to reject it.
    const parsed = this.#parseWholeHead(length) ?? 400
    if (typeof parsed === 'number') return this.#reject(errorOf(parsed))
    const head = checkHead(parsed.request, limits.headersMax)
    if (typeof head === 'number') return this.#reject(errorOf(head))

    // Reject the request if the parser disagrees about whether a body follows (`head.length` is the body's).
    if (parsed.request.complete !== (head.length === 0)) return this.#reject(errorOf(400))

    this.#startExchange(parsed, head, length)
    return true
  }

  /** Makes a request whose head is valid the current one, and starts its exchange. */
  #startExchange({ request, response }: Parsed, head: RequestHead, headBytes: number): void {
    const exchange = new Exchange(head, this.#owner, this)
    const current = {
      request,
      response,
      exchange,
      headBytes,
      bodyBytes: head.length,
      leftBytes: head.length,
      framingBytes: 0,
      textBytes: 0,
      isYielding: false,
      // Node's parser expects to be discarded after an offer to upgrade.
      needsNewParser: hasHeader(request, 'upgrade') || headBytes > KEPT_HEAD_BYTES_MAX,
      callbacks: undefined,
      upgrade: undefined,
    }
    this.#current = current

    // Parse the body first if all of it is here, so that the connection can stay open even if the gate
    // rejects the request.
    if ((head.length ?? Infinity) <= this.#unparsed.length) this.#parseMore(current)
    if (!this.#isDiscarding) exchange.start()
  }

  /**
   * Parses a complete head of `length` bytes. If the request offers an upgrade and has a chunked body, it
   * parses the head again without the offer, which a server may ignore (RFC 9110 §7.8).
   */
  #parseWholeHead(length: number): ReturnType<Parser['parse']> {
    const bytes = this.#unparsed
    const parsed = this.#parse(length)
    if (typeof parsed !== 'object' || !hasHeader(parsed.request, 'upgrade')) return parsed
    if (!hasHeader(parsed.request, 'transfer-encoding')) return parsed
    return this.#renewParser().parse(withoutUpgrade(bytes.subarray(0, length)))
  }

  /**
   * Creates the parser unless it exists. Returns false if the connection carries HTTP/2, or if too few bytes
   * have arrived to decide that.
   */
  #startParser(): boolean {
    if (this.#parser !== undefined) return true

    const start = this.#unparsed.subarray(0, HTTP2_PREFACE.length)
    if (start.equals(HTTP2_PREFACE)) {
      this.#owner.startHttp2(this.#unparsed)
      return false
    }

    const mayBecomePreface = start.equals(HTTP2_PREFACE.subarray(0, start.length))
    if (mayBecomePreface) return false

    this.#renewParser()
    return true
  }

  #renewParser(): Parser {
    this.#parser?.destroy()
    this.#parser = new Parser(this.#owner.host.parserServer, (pieces, done) => this.#send(pieces, done))
    return this.#parser
  }

  /**
   * Takes the next step with a body, if the exchange wants it: passes on the bytes that have been parsed, or
   * else reports the body's end, or else parses more. Returns true if it has made progress.
   */
  #parseBody(current: Current): boolean {
    const { request, exchange } = current
    if (!exchange.wantsBody) return false
    if (request.readableLength > 0) passOn(request.read() as Buffer, current)
    else if (request.complete) exchange.onEnd()
    else return this.#parseMore(current)
    return true
  }

  /** Gives the parser the next bytes of the body. Returns true if it has made progress. */
  #parseMore(current: Current): boolean {
    const { leftBytes } = current
    return leftBytes === undefined ? this.#parseChunked(current) : this.#parseDeclared(current, leftBytes)
  }

  /** Parses the next bytes of a body with a declared length, of which `leftBytes` remain. */
  #parseDeclared(current: Current, leftBytes: number): boolean {
    const length = Math.min(leftBytes, this.#unparsed.length)
    if (!this.#parseBodyBytes(length)) return false

    // Reject the request if the parser disagrees about where the body ends.
    current.leftBytes = leftBytes - length
    if (current.request.complete !== (length === leftBytes)) return this.#reject(errorOf(400))
    return length > 0
  }

  /** Parses the next slice of a chunked body, and enforces the limits on its framing. */
  #parseChunked(current: Current): boolean {
    const { chunkFramingBytesPerTurn, chunkTextBytesMax } = this.#owner.host.limits
    if (current.isYielding) return false

    // Parse in slices, so that the parser never gets much more framing than the limit. Stop at an empty line, because it
    // may end the body.
    const end = this.#unparsed.subarray(0, CHUNKED_SLICE_BYTES).indexOf(EMPTY_LINE)
    const length = this.#lengthUpTo(end, CHUNKED_SLICE_BYTES)
    if (length === 0 || !this.#parseBodyBytes(length)) return false

    // Count an empty line as framing even within the data, because each one costs a call of the parser.
    const dataBytes = current.request.readableLength
    const emptyLineBytes = end < 0 ? 0 : EMPTY_LINE.length
    current.framingBytes += length - dataBytes + emptyLineBytes
    current.textBytes = dataBytes > 0 ? 0 : current.textBytes + length
    if (current.textBytes > chunkTextBytesMax) current.exchange.rejectAsTooLarge()
    else if (current.framingBytes > chunkFramingBytesPerTurn) this.#yieldTurn(current)
    return true
  }

  /** Lets other connections run before more chunks are parsed, because tiny chunks cost much time for their size. */
  #yieldTurn(current: Current): void {
    current.framingBytes = 0
    current.isYielding = true
    setImmediate(() => {
      current.isYielding = false
      if (this.#current === current) this.#advance()
    })
  }

  /** Parses `length` bytes of a body. Rejects the request and returns false if the parser finds an error or a new head. */
  #parseBodyBytes(length: number): boolean {
    const result = length === 0 ? undefined : this.#parse(length)
    if (result === undefined) return true
    return this.#reject(errorOf(typeof result === 'number' ? result : 400))
  }

  /**
   * Returns the number of bytes up to the end of the empty line at `at`. If there is none (`at` is negative),
   * returns the number of searched bytes without the last three, which could begin an empty line.
   */
  #lengthUpTo(at: number, searchedBytesMax = Infinity): number {
    if (at >= 0) return at + EMPTY_LINE.length
    return Math.max(0, Math.min(this.#unparsed.length, searchedBytesMax) - EMPTY_LINE.length + 1)
  }

  /** Moves the first `length` unparsed bytes to the parser, and returns its result. */
  #parse(length: number): ReturnType<Parser['parse']> {
    const bytes = this.#unparsed
    const isAll = length === bytes.length
    this.#unparsed = isAll ? NOTHING : bytes.subarray(length)
    return (this.#parser as Parser).parse(isAll ? bytes : bytes.subarray(0, length))
  }

  /** Sends an error response, after which the connection ends. Always returns false, which stops the parsing. */
  #reject(response: HttpResponse<string>): false {
    if (this.#current !== undefined) {
      this.#current.exchange.reject(response)
      return false
    }

    // Write the response directly, because Node has no response object for a request that it could not parse.
    const { status, headers, body } = response
    const { cors, identityHeaders } = this.#owner.host
    const fields = { ...cors(headers, undefined), ...(status === 400 && identityHeaders) }
    this.#owner.write([lastResponse(status, fields, body)])
    this.#owner.end()
    return false
  }

  /** Writes the bytes of a response to the socket, except those that `#probe` has already written. */
  #send(pieces: Buffer[], done: () => void): void {
    if (this.#probedBytes > 0) pieces[0] = (pieces[0] as Buffer).subarray(this.#probedBytes)
    this.#probedBytes = 0
    this.#owner.write(pieces)
    if (this.#owner.isFlushed) done()
    else this.#onFlushed = done
  }

  /** Releases the current request once its response is written, and goes on to the next request or ends the connection. */
  readonly #onFinish = (): void => {
    const current = this.#current
    if (current === undefined || !this.#owner.socket.writable) return // `close` releases it

    this.#current = undefined
    this.#deadline.forClient()
    current.callbacks?.taken?.()
    current.callbacks?.sent?.()
    current.exchange.close()

    // Go on only if the connection still carries HTTP/1.1, Node has not ended it, and the listener is not
    // closing idle connections for a shutdown (`endsIdle`).
    if (this.#isDiscarding) return this.#owner.end()
    if (current.upgrade !== undefined) return this.#owner.handOver(current.upgrade, this.#unparsed)
    if (this.#parser?.writableEnded || this.#owner.host.endsIdle) return this.#owner.end()
    if (current.needsNewParser) this.#renewParser()

    // Defer a pipelined request to the next iteration of the event loop, so that it cannot starve other
    // connections.
    if (this.#unparsed.length > 0) setImmediate(() => this.#advance())
    else this.#advance()
  }

  /**
   * Checks whether a caller that has stopped sending is still there, while its response is not ready yet.
   *
   * A caller that has only half-closed its connection still gets its response, as in geth. One that has
   * closed it entirely looks the same until the server writes: it replies with a reset, which fails a later
   * write. So each call writes one more byte of `RESPONSE_START`, with which the response will begin anyway.
   */
  #probe(): void {
    const { isHalfClosed, isFlushed } = this.#owner
    if (!isHalfClosed || !isFlushed || this.#current?.response.headersSent !== false) return
    if (this.#probedBytes === RESPONSE_START.length) return

    this.#owner.write([RESPONSE_START.charAt(this.#probedBytes++)])
    this.#owner.flush()
  }

  /** Updates `heldBytes`, and reports the change to the listener. */
  #count(): void {
    const { socket, host } = this.#owner
    const current = this.#current
    const headBytes = current?.exchange.isReceiving ? current.headBytes : 0
    const parsedBytes = current ? headBytes + current.request.readableLength + current.exchange.heldBytes : 0
    const unparsedBytes = this.#unparsed.length === 0 ? 0 : this.#unparsed.buffer.byteLength
    const heldBytes = this.#isDiscarding ? 0 : parsedBytes + unparsedBytes + socket.readableLength

    const change = heldBytes - this.heldBytes
    this.heldBytes += change
    if (change !== 0) host.onHeld(change)
  }
}

/**
 * Passes parsed bytes of a body to the exchange. The exchange keeps a body that arrives in one piece, but
 * copies any smaller piece, whose buffer is therefore freed here.
 */
function passOn(bytes: Buffer, { exchange, bodyBytes }: Current): void {
  exchange.onData(bytes)
  if (bytes.length !== bodyBytes) releaseRead(bytes)
}

/**
 * Throws if a header is invalid. `writeHead` validates too, but if it throws for a status that has no body,
 * the 500 that follows loses its body.
 */
function validateHeaders(headers: HttpResponse['headers']): void {
  for (const [name, value] of Object.entries(headers)) {
    validateHeaderName(name)
    validateHeaderValue(name, value)
  }
}

function errorOf(status: number): HttpResponse<string> {
  return plain(status, STATUS_CODES[status] as string)
}
