/**
 * The state machine of one HTTP/1.1 connection. Requests go to the handler one at a time, and responses are
 * sent in request order.
 *
 * The socket of a pipelining client is paused while its requests wait, so the client cannot queue unbounded
 * work. Responses that are ready together are sent in one write. After a rejection the connection reads and
 * discards input for a while (lingering close), because a reset could destroy the error response before the
 * client reads it. While the gate makes a request wait, the connection is in the phase `waiting`, and then
 * continues with its body. A connection that starts with the preface of HTTP/2 counts as upgraded.
 *
 *   head ──▶ body ──▶ handling ───▶ head …          ended ──▶ closed
 *     │        │          ├───────▶ upgraded ─────────▶│
 *     └────────┴──────────┴── rejected, or the last response
 */
import type { Socket } from 'node:net'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ByteParts } from '#lib/bytes.ts'
import { releaseRead, viewOf } from '#io/node/http/message/retained-bytes.ts'
import type { Request } from '#io/node/http/message/request.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import {
  overloaded,
  REQUEST_TIMEOUT,
  type Rejection,
  RequestReader,
} from '#io/node/http/message/request-reader.ts'
import type { BatchedConnection } from '#io/node/http/message/request-batcher.ts'
import {
  type GateWait,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  type BufferedBody,
} from '#io/net/http.ts'
import type { StreamPump } from '#io/net/stream-pump.ts'
import { UpgradedConnection } from '#io/net/upgraded-connection.ts'
import type { SocketOwner, UpgradedSocket } from '#io/net/upgraded-socket.ts'
import { Http2Connection } from '#io/node/http/http2/connection.ts'
import { ResponseWriter, INTERNAL_ERROR } from './response-writer.ts'
import { Deadline } from './deadline.ts'
import type { ConnectionHost, HttpResult } from './host.ts'
import { ReadAhead } from './read-ahead.ts'
import { RequestIntake } from './request-intake.ts'
import { ResponseSender } from './response-sender.ts'
import { discardResponse, sendStreamed } from './streamed-response.ts'
import { upgradedSocket, upgradeHead } from './upgrade.ts'

type Phase = 'head' | 'waiting' | 'body' | 'handling' | 'upgraded' | 'ended' | 'closed'

/** Larger reads are processed immediately, because bytes that wait for a batch are not counted as held. */
const TURN_BYTES_MAX = 4_096

export class HttpConnection implements BatchedConnection {
  readonly openedMs: number
  /** The last sweep at which the client had no backlog of responses, or a smaller one than before. */
  progressMs: number
  #sweptUnreadBytes = 0
  readonly #socket: Socket
  readonly #host: ConnectionHost
  #phase: Phase = 'head'
  readonly #reader: RequestReader
  readonly #ahead: ReadAhead
  readonly #intake: RequestIntake
  readonly #outbox: ResponseSender
  readonly #writer: ResponseWriter
  #streamed: StreamPump | undefined
  #upgraded: UpgradedConnection | undefined
  #http2: Http2Connection | undefined
  readonly #onFirstRequest: () => void
  #remote: string | undefined
  #pumping = false
  /** True once the client has half-closed the connection. */
  #isHalfClosed = false
  readonly #deadline: Deadline
  #endedMs = 0
  #lastReadMs: number
  /** True if the bytes after the current request were discarded, so its response must be the last. */
  #droppedRest = false

  constructor(socket: Socket, host: ConnectionHost, onFirstRequest: () => void) {
    this.#socket = socket
    this.#host = host
    this.#onFirstRequest = onFirstRequest
    this.#reader = new RequestReader(host.limits, host.readHead)
    this.#ahead = new ReadAhead(socket, this.#reader, host)
    this.#outbox = new ResponseSender(socket, (changeBytes) => {
      host.onUnread(changeBytes)
      if (this.#outbox.unreadBytes === 0) this.#onAllSent()
      else if (changeBytes > 0 && this.#phase === 'upgraded') this.#setWriteDeadline()
    })
    this.#writer = new ResponseWriter(this.#outbox, host)
    this.#deadline = new Deadline(host)
    this.#intake = new RequestIntake(this, onFirstRequest, {
      host,
      reader: this.#reader,
      writer: this.#writer,
      outbox: this.#outbox,
      deadline: this.#deadline,
    })
    this.openedMs = this.progressMs = this.#lastReadMs = host.nowMs
    socket.on('data', (bytes: Buffer) => this.#onData(bytes))
    socket.on('drain', () => this.#onDrain())
    socket.on('end', () => this.#onEnd())
    socket.on('close', () => this.#onClose())
    socket.on('error', () => {}) // a reset; `close` follows
  }

  get remote(): string {
    this.#remote ??= unmapAddress(this.#socket.remoteAddress ?? '')
    return this.#remote
  }
  get heldBytes(): number {
    return this.#ahead.heldBytes + (this.#http2?.heldBytes ?? 0)
  }
  /** Response bytes that the client has not read yet. */
  get unreadBytes(): number {
    return this.#outbox.unreadBytes + (this.#http2?.unreadBytes ?? 0)
  }
  /** The time of the last bytes from the client, or Infinity while a request is being handled. */
  get idleSinceMs(): number {
    return this.#isClientWaiting || this.#http2?.isBusy ? Number.POSITIVE_INFINITY : this.#lastReadMs
  }
  /** True while it is the server's turn. */
  get #isClientWaiting(): boolean {
    return this.#phase === 'handling' || this.#phase === 'waiting'
  }
  /** True if no request has started and the client has read its responses. */
  get idle(): boolean {
    return this.#phase === 'head' && this.#reader.unparsedBytes === 0 && !this.#outbox.blocked
  }

  /**
   * Enforces the deadline: responds with 408 to a slow request, and closes a connection that is idle for too
   * long.
   */
  sweep(): void {
    if (this.#socket.isPaused()) this.#ahead.count() // the socket may have buffered more on its own
    this.#http2?.sweep()
    this.#probe()
    const { unreadBytes } = this
    if (unreadBytes === 0 || unreadBytes < this.#sweptUnreadBytes) this.progressMs = this.#host.nowMs
    this.#sweptUnreadBytes = unreadBytes
    if (!this.#deadline.isExpired) return
    const isReceiving = this.#phase === 'body' || (this.#phase === 'head' && this.#reader.unparsedBytes > 0)
    if (isReceiving && !this.#outbox.blocked) this.#reject(REQUEST_TIMEOUT)
    else this.cut()
  }

  /** Frees this connection's buffers, because all connections together use too much memory. */
  drop(): void {
    if (this.#http2 !== undefined) return this.#http2.shed('heldBytes')
    if (this.#phase === 'upgraded') return this.cut()
    if (this.#phase !== 'handling') return void this.#reject(overloaded(this.#host.gate))
    // The response announces that it is the last, so the client can retry the rest elsewhere (RFC 9112 §9.6).
    this.#droppedRest = true
    this.#ahead.drop()
  }

  /** Gives up unread responses, because all connections together have too many. */
  dropUnread(): void {
    if (this.#http2 === undefined) this.cut()
    else this.#http2.shed('unreadBytes')
  }

  /**
   * Handles the shutdown of the listener. HTTP responses announce it themselves, but the owner of an upgraded
   * connection must be notified.
   */
  drain(): void {
    if (this.#phase === 'upgraded') this.#upgraded?.draining()
  }

  /** Stops serving requests. Responses that were already written are still sent. */
  end(): void {
    this.#flush()
    if (this.#phase === 'closed' || this.#phase === 'ended') return
    this.#phase = 'ended'
    this.#intake.head = undefined
    this.#ahead.close()
    this.#endedMs = this.#host.nowMs
    if (!this.#outbox.blocked) this.#deadline.forClose()
    if (this.#outbox.written) this.#socket.end()
  }

  cut(): void {
    this.#socket.destroy()
  }

  #onData(bytes: Buffer): void {
    if (this.#phase === 'closed') return
    this.#lastReadMs = this.#host.nowMs
    if (this.#phase === 'ended') {
      // Lingering close: discard input for a while, because a reset could destroy the error response.
      if (!this.#outbox.blocked) this.#deadline.forClose(this.#endedMs)
      if ((this.#host.droppableBytes -= bytes.length) < 0) this.#socket.pause()
      return releaseRead(bytes)
    }
    if (this.#phase === 'upgraded') return this.#upgraded?.receive(viewOf(bytes))
    if (this.#droppedRest) return this.#ahead.count()
    this.#reader.add(bytes)
    if (this.#phase === 'waiting') this.#intake.showBody()
    if (this.#isClientWaiting || this.#outbox.blocked) this.#ahead.keep('response')
    else if (this.#reader.unparsedBytes > TURN_BYTES_MAX) this.#pump()
    else this.#host.batcher.add(this)
  }

  #pump(): void {
    if (this.#pumping) return
    this.take()
    this.send()
  }

  /** Processes requests until one has to wait for its response or for more bytes. */
  take(): void {
    this.#pumping = true
    while (!this.#outbox.blocked && this.#step());
    this.#pumping = false
  }

  send(): void {
    this.#ahead.keep(this.#isClientWaiting || this.#outbox.blocked ? 'response' : 'moreBytes')
    if (this.#phase === 'closed' || this.#phase === 'ended') return
    if (this.#phase === 'handling') this.#outbox.flushSoon()
    else if (this.#phase === 'waiting')
      this.#flush() // earlier responses may hold the slots that it waits for
    else this.#settle()
  }

  /** Parses the next head or body. Returns false if more bytes are needed or no request can be accepted. */
  #step(): boolean {
    if (this.#phase !== 'head' && this.#phase !== 'body') return false
    const taken = this.#phase === 'head' ? this.#intake.takeHead() : this.#intake.takeBody()
    if (taken === 'rejected') return this.#endUnread()
    if (taken === 'http2')
      this.#handOver(
        (socket) => (this.#http2 = new Http2Connection(socket, this.#host, this.#onFirstRequest)),
      )
    if (taken === 'head') this.#phase = 'body'
    if (taken === 'body') this.#dispatch(this.#intake.request as Request)
    if (typeof taken === 'object') this.#wait(taken)
    return taken !== 'nothing'
  }

  #wait(wait: GateWait): void {
    this.#phase = 'waiting'
    this.#deadline.clear()
    this.#intake.showBody()
    void wait.then((result) => {
      if (this.#phase !== 'waiting') return
      if (!this.#intake.endWait(result)) return void this.#endUnread()
      this.#phase = 'body'
      this.#pump()
    })
  }

  #dispatch(request: Request): void {
    this.#phase = 'handling'
    this.#deadline.clear()
    try {
      const response = this.#host.handler(request)
      if (response instanceof Promise) response.then(this.#respond, this.#fail)
      else this.#respond(response)
    } catch {
      this.#fail() // a bug that the handler has logged; only this request fails
    }
  }

  readonly #fail = (): void => this.#respond(INTERNAL_ERROR)

  readonly #respond = (response: HttpResult): void => {
    if (this.#phase !== 'handling') return discardResponse(response) // the client has disconnected meanwhile
    const head = this.#intake.head as RequestHead
    if ('upgrade' in response) return this.#upgrade(response, head)
    if (isStream(response.body)) return this.#stream(response as HttpResponse<ByteStream>, head)
    const keepAlive = this.#keepsAlive(head)
    this.#finish()
    this.#writer.put(response as HttpResponse<BufferedBody>, head, keepAlive)
    this.#proceed(keepAlive)
  }

  /** Clears the current request once it has a response. */
  #finish(): void {
    this.#intake.request = undefined
    this.#streamed = undefined
    this.#intake.head = undefined
    this.#phase = 'head'
    this.#deadline.forClient()
  }

  #keepsAlive({ keepAlive }: RequestHead): boolean {
    return keepAlive && !this.#host.draining && !this.#droppedRest
  }

  #proceed(keepAlive: boolean): void {
    if (!keepAlive) this.end()
    else if (this.#reader.unparsedBytes > 0) this.#pump()
    else if (!this.#pumping) this.#settle()
  }

  /** Sends a streamed response. The request remains current until the stream ends. */
  #stream(response: HttpResponse<ByteStream>, head: RequestHead): void {
    sendStreamed(response, head, {
      socket: this.#socket,
      host: this.#host,
      writer: this.#writer,
      outbox: this.#outbox,
      stays: () => this.#keepsAlive(head),
      sent: () => this.#setWriteDeadline(),
      failed: this.#fail,
      begun: (pump) => (this.#streamed = pump),
      ended: (keepAlive) => {
        this.#finish()
        this.#proceed(keepAlive)
      },
    })
  }

  /** Sets a deadline for the client to make progress while it has unread bytes. */
  #setWriteDeadline(): void {
    if (this.#outbox.unreadBytes > 0) this.#deadline.forClient()
  }

  #upgrade(response: HttpUpgrade, head: RequestHead): void {
    const text = upgradeHead(response, head, this.#writer)
    if (text === undefined) return this.#respond(INTERNAL_ERROR)
    this.#outbox.putText(text)
    this.#handOver(response.upgrade)
  }

  #handOver(createOwner: (socket: UpgradedSocket) => SocketOwner): void {
    this.#finish()
    this.#phase = 'upgraded'
    this.#deadline.clear()
    const early = this.#reader.clear()
    this.#socket.resume()
    const socket = upgradedSocket(this.#socket, this, this.#sendUpgraded.bind(this))
    this.#upgraded = new UpgradedConnection(socket, (cause) => this.#host.onBroken(cause))
    this.#upgraded.start(createOwner)
    this.#flush()
    if (early.length > 0) this.#socket.unshift(early)
    if (this.#host.draining) this.drain()
  }

  #sendUpgraded(parts: ByteParts): boolean {
    if (this.#phase !== 'upgraded') return true
    this.#outbox.send(parts)
    return !this.#outbox.blocked
  }

  #settle(): void {
    this.#flush()
    if (this.#isHalfClosed && !this.#outbox.blocked) this.end()
    else if (!this.#outbox.blocked) this.#ahead.resume()
  }

  #flush(): void {
    this.#outbox.flush()
    // The client's deadline restarts whenever it reads part of the response.
    if (this.#outbox.blocked) this.#deadline.forClient()
    else this.#releaseGate()
  }

  #releaseGate(): void {
    if (this.#outbox.unreadBytes === 0) this.#intake.leave()
  }

  /**
   * Called when all written bytes have been sent. There is no deadline for a handler or socket owner to
   * produce more.
   */
  #onAllSent(): void {
    if (this.#isClientWaiting || this.#phase === 'upgraded') this.#deadline.clear()
    this.#releaseGate()
  }

  #onDrain(): void {
    if (this.#phase === 'upgraded') {
      if (!this.#outbox.drained()) this.#setWriteDeadline()
      else if (this.#isHalfClosed) this.end()
      else this.#upgraded?.drained()
      return
    }
    if (!this.#outbox.blocked) {
      this.#outbox.drained()
      return this.#releaseGate()
    }
    this.#deadline.forClient()
    if (!this.#outbox.drained()) return
    this.#releaseGate()
    if (this.#phase === 'ended') {
      this.#deadline.forClose()
      this.#socket.end()
    } else if (this.#isClientWaiting) this.#deadline.clear()
    else this.#pump()
  }

  #onEnd(): void {
    this.#host.batcher.run() // its last request may be waiting in the batch
    this.#isHalfClosed = true
    if (this.#isClientWaiting) {
      this.#probe()
      this.#probe() // the reset of a local client has already arrived
    } else if (!this.#outbox.blocked) this.end()
  }

  /** A half-closed connection still gets its response, as from geth. Only a write tells it from a closed one. */
  #probe(): void {
    if (this.#isHalfClosed && this.#isClientWaiting && this.#streamed === undefined) this.#outbox.probe()
  }

  #onClose(): void {
    this.#phase = 'closed'
    this.#streamed?.cancel()
    this.#outbox.close()
    this.#ahead.close()
    this.#intake.request?.abort()
    this.#intake.request = undefined
    this.#releaseGate()
    this.#upgraded?.closed()
  }

  /**
   * Sends an error response and ends the connection, because the following bytes cannot be trusted to be a
   * request.
   */
  #reject(rejection: Rejection): false {
    this.#writer.reject(rejection)
    return this.#endUnread()
  }

  /** Ends the connection without passing the current request to the handler. */
  #endUnread(): false {
    this.#intake.request = undefined
    this.end()
    return false
  }
}

/**
 * Strips the prefix of an IPv4-mapped address, which an IPv6 listener reports for IPv4 clients (RFC 4291
 * §2.5.5.2).
 */
export function unmapAddress(address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/i, '')
}
