/**
 * One HTTP/2 stream, which carries one request and its response. The stream passes the request to an
 * *exchange*, and sends the response that the exchange gives it. The exchange is the part that is shared with
 * HTTP/1.1: it asks the *gate* (the listener's admission control) to admit the request, collects the body and
 * calls the handler.
 *
 * A rejection or a timeout ends only its own stream.
 */
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2'
import type { ByteParts } from '#base/lib/bytes.ts'
import { type HttpResponse, plain } from '#base/io/net/http.ts'
import { Deadline } from '#base/io/node/http/connection/deadline.ts'
import { type Channel, Exchange, type ExchangeOwner, overloaded } from '#base/io/node/http/exchange.ts'
import type { RequestHead } from '#base/io/node/http/request.ts'
import { concatParts } from '#base/io/node/net/pieces.ts'

/** A response is written in pieces, so that the progress of a slow caller is visible. */
const PIECE_BYTES = 64 * 1024

export interface StreamOwner extends ExchangeOwner {
  /** Reports a change of the stream's `heldBytes`. */
  onHeld(changeBytes: number): void
  /** Reports a change of the stream's `unreadBytes`. */
  onUnread(changeBytes: number): void
  onEnded(stream: Http2Stream): void
}

export class Http2Stream implements Channel {
  /**
   * The body bytes that the handler has not received yet, plus the headers. Those count until the stream ends, because
   * a few compressed bytes can stand for many, and a caller can keep even a rejected stream open.
   */
  heldBytes = 0
  /** The response bytes that wait for the caller. */
  unreadBytes = 0
  readonly exchange: Exchange
  readonly #stream: ServerHttp2Stream
  readonly #owner: StreamOwner
  readonly #hasPath: boolean
  #headBytes = 0
  /** The deadline that applies while the caller has response bytes to read. */
  readonly #deadline: Deadline

  constructor(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, owner: StreamOwner) {
    const head = headOf(headers, stream)
    this.#stream = stream
    this.#owner = owner
    this.#hasPath = head.target.startsWith('/')
    for (const name in head.headers) this.#headBytes += name.length + (head.headers[name]?.length ?? 0)
    this.#headBytes += head.target.length
    this.#deadline = new Deadline(owner.host)
    this.exchange = new Exchange(head, owner, this)

    stream.on('error', () => {}) // a reset; `close` follows
    stream.on('close', () => this.abort())
    stream.on('data', (bytes: Buffer) => this.#onData(bytes))
    stream.on('end', () => {
      if (this.#isOpen) this.exchange.onEnd() // a reset also ends the readable side
      this.#update()
    })
  }

  start(): void {
    // Skip a request that was cancelled in the same read.
    if (!this.#isOpen) return this.abort()

    if (this.#hasPath) this.exchange.start()
    else this.exchange.reject(plain(400, 'Bad Request'))
    this.#update()
  }

  /** Enforces the deadlines for receiving the request and for reading the response. It is called periodically. */
  sweep(): void {
    this.exchange.sweep()
    this.#update() // a paused stream may have buffered more on its own
    if (this.#deadline.isExpired) this.abort()
  }

  /**
   * Frees this stream's memory. A request that holds mostly its body gets a 503, and any other stream is reset.
   */
  shed(): void {
    if (!this.exchange.isReceiving || 2 * this.#headBytes > this.heldBytes) return this.abort()
    this.exchange.reject(overloaded(this.#owner.host))
    this.#update()
  }

  onWaited(): void {
    this.#update()
  }

  sendContinue(): void {
    if (this.#isOpen) this.#stream.additionalHeaders({ ':status': 100 })
  }

  sendHead(status: number, headers: HttpResponse['headers'], length: number | undefined): void {
    this.#stream.respond({ ...headers, 'content-length': length, ':status': status })
  }

  write(parts: ByteParts, done: () => void): void {
    // Copy the parts, because Node may still refer to the bytes after the stream has been reset.
    this.#writePieces(concatParts(parts), done)
  }

  /**
   * Writes the last parts of the response, and ends the stream. Calls `taken` once the parts may be reused, and
   * `sent` once they have been written.
   */
  end(parts: ByteParts, { taken, sent }: Pick<HttpResponse, 'taken' | 'sent'> = {}): void {
    const finish = (): void => {
      this.#deadline.forClient()
      this.#stream.end()
      sent?.()
    }

    if (parts.length === 0) finish()
    else this.write(parts, () => void setImmediate(finish))
    taken?.()
  }

  /** Resets the stream unless it has ended, and releases everything that it holds. */
  abort(): void {
    // Use `destroy`, because `close` would end the body first, which would make it look complete.
    if (!this.#stream.destroyed) this.#stream.destroy(new Error('stream aborted'))
    this.exchange.close()
    this.#headBytes = 0
    this.#update()
    this.#setUnread(0)
    this.#owner.onEnded(this)
  }

  get #isOpen(): boolean {
    return !this.#stream.destroyed && !this.#stream.closed
  }

  #onData(bytes: Buffer): void {
    if (this.exchange.isReceiving) {
      // Copy bytes that fill their whole buffer. The exchange would free such a buffer, but it belongs to the
      // session.
      this.exchange.onData(bytes.length === bytes.buffer.byteLength ? Buffer.from(bytes) : bytes)
      return this.#update()
    }

    // Discard the rest of a rejected request, so that the caller finishes sending and reads the response. All
    // connections share a budget for such bytes. Once it is spent and the response is complete, close the
    // stream.
    const { host } = this.#owner
    host.droppableBytes -= bytes.length
    if (host.droppableBytes < 0 && this.#stream.writableEnded) this.#stream.close(constants.NGHTTP2_NO_ERROR)
  }

  /**
   * Pauses the stream while its request waits at the gate, so that flow control stops the body. Also updates
   * `heldBytes`.
   */
  #update(): void {
    const { isReceiving, wantsBody, heldBytes } = this.exchange
    if (isReceiving && !wantsBody) this.#stream.pause()
    else this.#stream.resume()

    const bodyBytes = isReceiving ? heldBytes + this.#stream.readableLength : 0
    const change = this.#headBytes + bodyBytes - this.heldBytes
    this.heldBytes += change
    if (change !== 0) this.#owner.onHeld(change)
  }

  /** Writes `bytes` one piece after another. Each piece restarts the deadline for the caller to read it. */
  #writePieces(bytes: Buffer, done: () => void): void {
    this.#deadline.forClient()
    if (this.#isOpen) this.#setUnread(bytes.length)
    // Check again, because reporting the unread bytes may have made the listener abort this stream.
    if (!this.#isOpen) return

    this.#stream.write(bytes.subarray(0, PIECE_BYTES), (error) => {
      if (error || !this.#isOpen) return this.abort()
      if (bytes.length > PIECE_BYTES) return this.#writePieces(bytes.subarray(PIECE_BYTES), done)
      this.#setUnread(0)
      this.#deadline.clear()
      done()
    })
  }

  #setUnread(bytes: number): void {
    const change = bytes - this.unreadBytes
    this.unreadBytes = bytes
    if (change !== 0) this.#owner.onUnread(change)
  }
}

/** Translates the head to HTTP/1.1, in which a body of unknown length is chunked. */
function headOf(given: IncomingHttpHeaders, { endAfterHeaders }: ServerHttp2Stream): RequestHead {
  const headers: Record<string, string | undefined> = Object.create(null)
  for (const [name, value] of Object.entries(given)) if (!name.startsWith(':')) headers[name] = String(value)
  headers['host'] ??= given[':authority']

  const isChunked = headers['content-length'] === undefined && !endAfterHeaders
  if (isChunked) headers['transfer-encoding'] = 'chunked'
  const length = isChunked ? undefined : Number(headers['content-length'] ?? 0)
  return { method: given[':method'] ?? '', target: given[':path'] ?? '', headers, length }
}
