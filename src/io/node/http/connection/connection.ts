/**
 * The state machine of one HTTP/1.1 connection. Requests go to the handler one at a time, and responses are
 * sent in request order.
 *
 * The socket of a pipelining client is paused while its requests wait, so the client cannot queue unbounded
 * work. Responses that are ready together are sent in one write. After a rejection the connection reads and
 * discards input for a while (lingering close), because a reset could destroy the error response before the
 * client reads it.
 *
 *   head ──▶ body ──▶ handling ───▶ head …          ended ──▶ closed
 *     │        │          ├───────▶ upgraded ─────────▶│
 *     └────────┴──────────┴── rejected, or the last response
 */
import type { Socket } from 'node:net'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'
import { viewOf } from '#io/node/http/message/kept-bytes.ts'
import type { Request } from '#io/node/http/message/request.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { Refusal, RequestReader } from '#io/node/http/message/request-reader.ts'
import type { TurnTaker } from '#io/node/http/message/turns.ts'
import { type HttpResponse, type HttpUpgrade, isStream, type WholeBody } from '#io/net/http.ts'
import type { StreamPump } from '#io/net/stream-pump.ts'
import { Upgraded } from '#io/net/upgraded.ts'
import { AnswerWriter, FAILED } from './answer-writer.ts'
import { Deadline } from './deadline.ts'
import type { ConnectionHost, HttpAnswer } from './host.ts'
import { ReadAhead } from './read-ahead.ts'
import { RequestIntake } from './request-intake.ts'
import { ResponseSender } from './response-sender.ts'
import { giveUp, sendStreamed } from './streamed-answer.ts'
import { upgradedSocket, upgradeHead } from './upgrade.ts'

type Phase = 'head' | 'body' | 'handling' | 'upgraded' | 'ended' | 'closed'

/** Larger reads are processed immediately, because bytes that wait for a batch are not counted as held. */
const TURN_BYTES_MAX = 4_096
const LATE = new Refusal(408, 'request timed out')
const TOO_MUCH = new Refusal(503, 'too much request data in flight, try again')

export class HttpConnection implements TurnTaker {
  readonly openedMs: number
  readonly #socket: Socket
  readonly #host: ConnectionHost
  #phase: Phase = 'head'
  readonly #reader: RequestReader
  readonly #ahead: ReadAhead
  readonly #intake: RequestIntake
  readonly #outbox: ResponseSender
  readonly #writer: AnswerWriter
  #streamed: StreamPump | undefined
  #upgraded: Upgraded | undefined
  #remote: string | undefined
  #pumping = false
  /** True once the client has half-closed the connection. */
  #sentAll = false
  readonly #deadline: Deadline
  #endedMs = 0
  #heardMs: number
  /** True if the bytes after the current request were discarded, so its response must be the last. */
  #droppedRest = false

  constructor(socket: Socket, host: ConnectionHost, onFirstRequest: () => void) {
    this.#socket = socket
    this.#host = host
    this.#reader = new RequestReader(host.limits, host.readHead)
    this.#ahead = new ReadAhead(socket, this.#reader, host)
    this.#outbox = new ResponseSender(socket, (changeBytes) => {
      host.onUnread(changeBytes)
      if (this.#outbox.unreadBytes === 0) this.#onTaken()
      else if (changeBytes > 0 && this.#phase === 'upgraded') this.#limitTaking()
    })
    this.#writer = new AnswerWriter(this.#outbox, host)
    this.#deadline = new Deadline(host)
    this.#intake = new RequestIntake(this, onFirstRequest, {
      host,
      reader: this.#reader,
      writer: this.#writer,
      outbox: this.#outbox,
      deadline: this.#deadline,
    })
    this.openedMs = this.#heardMs = host.nowMs
    socket.on('data', (bytes: Buffer) => this.#onData(bytes))
    socket.on('drain', () => this.#onDrain())
    socket.on('end', () => this.#onEnd())
    socket.on('close', () => this.#onClose())
    socket.on('error', () => {}) // a reset; `close` follows
  }

  get remote(): string {
    this.#remote ??= withoutMapping(this.#socket.remoteAddress ?? '')
    return this.#remote
  }
  get heldBytes(): number {
    return this.#ahead.heldBytes
  }
  /** Response bytes that the client has not read yet. */
  get unreadBytes(): number {
    return this.#outbox.unreadBytes
  }
  /** The time of the last bytes from the client, or Infinity while a request is being handled. */
  get quietSinceMs(): number {
    return this.#phase === 'handling' ? Number.POSITIVE_INFINITY : this.#heardMs
  }
  /** True if no request has started and the client has read its responses. */
  get idle(): boolean {
    return this.#phase === 'head' && this.#reader.waitingBytes === 0 && !this.#outbox.blocked
  }

  /**
   * Enforces the deadline: responds with 408 to a slow request, and closes a connection that is idle for too
   * long.
   */
  sweep(): void {
    if (this.#socket.isPaused()) this.#ahead.count() // the socket may have buffered more on its own
    if (!this.#deadline.isOver) return
    const asking = this.#phase === 'body' || (this.#phase === 'head' && this.#reader.waitingBytes > 0)
    if (asking && !this.#outbox.blocked) this.#refuse(LATE)
    else this.cut()
  }

  /** Frees this connection's buffers, because all connections together use too much memory. */
  drop(): void {
    if (this.#phase === 'upgraded') return this.cut()
    if (this.#phase !== 'handling') return void this.#refuse(TOO_MUCH)
    // The response announces that it is the last, so the client can retry the rest elsewhere (RFC 9112 §9.6).
    this.#droppedRest = true
    this.#ahead.drop()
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
    this.#heardMs = this.#host.nowMs
    if (this.#phase === 'ended') {
      // Lingering close: discard input for a while, because a reset could destroy the error response.
      if (!this.#outbox.blocked) this.#deadline.forClose(this.#endedMs)
      if ((this.#host.droppableBytes -= bytes.length) < 0) this.#socket.pause()
      return
    }
    if (this.#phase === 'upgraded') return this.#upgraded?.heard(viewOf(bytes))
    if (this.#droppedRest) return this.#ahead.count()
    this.#reader.add(bytes)
    if (this.#phase === 'handling' || this.#outbox.blocked) this.#ahead.keep('response')
    else if (this.#reader.waitingBytes > TURN_BYTES_MAX) this.#pump()
    else this.#host.turns.add(this)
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
    this.#ahead.keep(this.#phase === 'handling' || this.#outbox.blocked ? 'response' : 'moreBytes')
    if (this.#phase === 'closed' || this.#phase === 'ended') return
    if (this.#phase === 'handling') this.#outbox.flushSoon()
    else this.#settle()
  }

  /** Parses the next head or body. Returns false if more bytes are needed or no request can be accepted. */
  #step(): boolean {
    if (this.#phase !== 'head' && this.#phase !== 'body') return false
    const taken = this.#phase === 'head' ? this.#intake.takeHead() : this.#intake.takeBody()
    if (taken === 'rejected') return this.#endUnread()
    if (taken === 'head') this.#phase = 'body'
    if (taken === 'body') this.#ask(this.#intake.request as Request)
    return taken !== 'nothing'
  }

  #ask(request: Request): void {
    this.#phase = 'handling'
    this.#deadline.clear()
    try {
      const answer = this.#host.handler(request)
      if (answer instanceof Promise) answer.then(this.#answer, this.#fail)
      else this.#answer(answer)
    } catch {
      this.#fail() // a bug that the handler has logged; only this request fails
    }
  }

  readonly #fail = (): void => this.#answer(FAILED)

  readonly #answer = (answer: HttpAnswer): void => {
    if (this.#phase !== 'handling') return giveUp(answer) // the client has disconnected meanwhile
    const head = this.#intake.head as RequestHead
    if ('upgrade' in answer) return this.#upgrade(answer, head)
    if (isStream(answer.body)) return this.#stream(answer as HttpResponse<ByteStream>, head)
    const stays = this.#staysAfter(head)
    this.#finish()
    this.#writer.put(answer as HttpResponse<WholeBody>, head, stays)
    this.#goOn(stays)
  }

  /** Clears the current request once it has a response. */
  #finish(): void {
    this.#intake.request = undefined
    this.#streamed = undefined
    this.#intake.head = undefined
    this.#phase = 'head'
    this.#deadline.forClient()
  }

  #staysAfter({ keepAlive }: RequestHead): boolean {
    return keepAlive && !this.#host.draining && !this.#droppedRest
  }

  #goOn(stays: boolean): void {
    if (!stays) this.end()
    else if (this.#reader.waitingBytes > 0) this.#pump()
    else if (!this.#pumping) this.#settle()
  }

  /** Sends a streamed response. The request remains current until the stream ends. */
  #stream(response: HttpResponse<ByteStream>, head: RequestHead): void {
    sendStreamed(response, head, {
      ...{ socket: this.#socket, host: this.#host, writer: this.#writer, outbox: this.#outbox },
      ...{ stays: () => this.#staysAfter(head), sent: () => this.#limitTaking(), failed: this.#fail },
      begun: (pump) => (this.#streamed = pump),
      ended: (stays) => {
        this.#finish()
        this.#goOn(stays)
      },
    })
  }

  /** Sets a deadline for the client to make progress while it has unread bytes. */
  #limitTaking(): void {
    if (this.#outbox.unreadBytes > 0) this.#deadline.forClient()
  }

  #upgrade(answer: HttpUpgrade, head: RequestHead): void {
    const text = upgradeHead(answer, head, this.#writer)
    if (text === undefined) return this.#answer(FAILED)
    this.#outbox.putText(text)
    this.#finish()
    this.#phase = 'upgraded'
    this.#deadline.clear()
    const early = this.#reader.clear()
    this.#socket.resume()
    const socket = upgradedSocket(this.#socket, this, this.#sendUpgraded.bind(this))
    this.#upgraded = new Upgraded(socket, (cause) => this.#host.onBroken(cause))
    this.#upgraded.start(answer.upgrade)
    this.#flush()
    if (early.length > 0) this.#socket.unshift(early)
    if (this.#host.draining) this.drain()
  }

  #sendUpgraded(parts: Parts): boolean {
    if (this.#phase !== 'upgraded') return true
    this.#outbox.send(parts)
    return !this.#outbox.blocked
  }

  #settle(): void {
    this.#flush()
    if (this.#sentAll && !this.#outbox.blocked) this.end()
    else if (!this.#outbox.blocked) this.#ahead.readOn()
  }

  #flush(): void {
    this.#outbox.flush()
    // The client's deadline restarts whenever it reads part of the response.
    if (this.#outbox.blocked) this.#deadline.forClient()
    else this.#leave()
  }

  #leave(): void {
    if (this.#outbox.unreadBytes === 0) this.#intake.leave()
  }

  /**
   * Called when all written bytes have been sent. There is no deadline for a handler or socket owner to
   * produce more.
   */
  #onTaken(): void {
    if (this.#phase === 'handling' || this.#phase === 'upgraded') this.#deadline.clear()
    this.#leave()
  }

  #onDrain(): void {
    if (this.#phase === 'upgraded') {
      if (!this.#outbox.drained()) this.#limitTaking()
      else if (this.#sentAll) this.end()
      else this.#upgraded?.drained()
      return
    }
    if (!this.#outbox.blocked) {
      this.#outbox.drained()
      return this.#leave()
    }
    this.#deadline.forClient()
    if (!this.#outbox.drained()) return
    this.#leave()
    if (this.#phase === 'ended') {
      this.#deadline.forClose()
      this.#socket.end()
    } else if (this.#phase === 'handling') this.#deadline.clear()
    else this.#pump()
  }

  #onEnd(): void {
    this.#host.turns.run() // its last request may be waiting in the batch
    this.#sentAll = true
    // A half-closed connection looks like a closed one. As with node:http, a client must keep its side open
    // while it waits for a response.
    if (this.#phase === 'handling') this.cut()
    else if (!this.#outbox.blocked) this.end()
  }

  #onClose(): void {
    this.#phase = 'closed'
    this.#streamed?.cancel()
    this.#outbox.close()
    this.#ahead.close()
    this.#intake.request?.abort()
    this.#intake.request = undefined
    this.#leave()
    this.#upgraded?.closed()
  }

  /**
   * Sends an error response and ends the connection, because the following bytes cannot be trusted to be a
   * request.
   */
  #refuse(refusal: Refusal): false {
    this.#writer.refuse(refusal)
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
export function withoutMapping(address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/i, '')
}
