/**
 * One client's connection: bytes in, one request at a time to the handler, answers out in the order of the requests. The socket of a
 * pipelining client is paused while its requests wait, so the client cannot queue work. Answers that are ready together leave in one write.
 * After a refusal, the connection reads and drops what follows for a while: a reset would take the refusal away from its client.
 *
 *   head ──▶ body ──▶ answering ──▶ head …          ended ──▶ gone
 *     │        │          ├───────▶ upgraded ─────────▶│
 *     └────────┴──────────┴── refused, or the last answer
 */
import type { Socket } from 'node:net'
import type { ByteStream } from '#kernel/byte-stream.ts'
import type { Parts } from '#kernel/bytes.ts'
import {
  type HttpGate,
  type HttpHandler,
  type HttpResponse,
  type HttpUpgrade,
  type WholeBody,
  isStream,
  offersUpgrade,
} from '#ports/net/http.ts'
import type { StreamPump } from '#ports/net/stream-pump.ts'
import { Upgraded } from '#ports/net/upgraded.ts'
import type { UpgradedSocket } from '#ports/net/upgraded-socket.ts'
import type { Turns, TurnTaker } from './message/turns.ts'
import { AnswerWriter, FAILED, isBodiless } from './answer-writer.ts'
import { GateVisits } from './gate-visits.ts'
import type { HeadReader } from './message/head-reader.ts'
import { ResponseSender } from './response-sender.ts'
import { Request } from './message/request.ts'
import { viewOf } from './message/kept-bytes.ts'
import type { RequestHead } from './message/request-head.ts'
import { type ReaderLimits, Refusal, RequestReader } from './message/request-reader.ts'
import type { ResponseHeadWriter } from './message/response-head.ts'

/** The part that all connections of one listener share. */
export interface ConnectionHost {
  readonly handler: HttpHandler<HttpAnswer>
  readonly gate: HttpGate | undefined
  readonly limits: ReaderLimits
  readonly turns: Turns
  readonly readHead: HeadReader
  readonly writeHead: ResponseHeadWriter
  /** Monotonic. The sweep moves it: a deadline is late by at most one sweep, and no request reads a clock. */
  nowMs: number
  dateSeconds: number
  /** The listener closes: each answer is the last of its connection. */
  draining: boolean
  onBroken(cause: unknown): void
  onHeld(changeBytes: number): void
  onUnread(changeBytes: number): void
  onGone(connection: HttpConnection): void
}

type HttpAnswer = HttpResponse | HttpUpgrade
type Phase = 'head' | 'body' | 'answering' | 'upgraded' | 'ended' | 'gone'

const CONTINUE = 'HTTP/1.1 100 Continue\r\n\r\n'
/** An ended connection is cut when neither side has sent bytes for this long. */
const LINGER_MS = 2_000
/** More is taken at once, because bytes that wait for a turn are not counted as held. */
const TURN_BYTES_MAX = 4_096
const LATE = new Refusal(408, 'the request took too long')
const TOO_MUCH = new Refusal(503, 'too much arrives at once, try again')

export class HttpConnection implements TurnTaker {
  readonly #socket: Socket
  readonly #host: ConnectionHost
  #phase: Phase = 'head'
  readonly #reader: RequestReader
  #head: RequestHead | undefined
  #request: Request | undefined
  readonly #visits: GateVisits
  readonly #outbox: ResponseSender
  readonly #writer: AnswerWriter
  #streamed: StreamPump | undefined
  #upgraded: Upgraded | undefined
  #remote: string | undefined
  #pumping = false
  /** The client has said that it sends no more. */
  #sentAll = false
  #deadlineMs: number
  #endedMs = 0
  #heardMs: number
  /** The answer in hand is the last: what followed its request has been dropped. */
  #droppedRest = false
  /** Read and given to no handler: memory, not length. */
  heldBytes = 0

  constructor(socket: Socket, host: ConnectionHost) {
    this.#socket = socket
    this.#host = host
    this.#visits = new GateVisits(host.gate)
    this.#reader = new RequestReader(host.limits, host.readHead)
    this.#outbox = new ResponseSender(socket, (changeBytes) => {
      host.onUnread(changeBytes)
      if (this.#outbox.unreadBytes === 0) this.#onTaken()
    })
    this.#writer = new AnswerWriter(this.#outbox, host)
    this.#deadlineMs = host.nowMs + host.limits.headTimeMaxMs
    this.#heardMs = host.nowMs
    socket.on('data', (bytes: Buffer) => this.#onData(bytes))
    socket.on('drain', () => this.#onDrain())
    socket.on('end', () => this.#onEnd())
    socket.on('close', () => this.#onClose())
    socket.on('error', () => {}) // a reset; `close` follows
  }

  get remote(): string {
    this.#remote ??= (this.#socket.remoteAddress ?? '').replace(/^::ffff:(?=\d+\.)/i, '')
    return this.#remote
  }
  /** Bytes of answers that the client has not taken. */
  get unreadBytes(): number {
    return this.#outbox.unreadBytes
  }
  /** When its client last sent something. Infinity while a request of it is being answered. */
  get quietSinceMs(): number {
    return this.#phase === 'answering' ? Number.POSITIVE_INFINITY : this.#heardMs
  }
  /** No request has begun, and the client has taken its answers. */
  get idle(): boolean {
    return this.#phase === 'head' && this.#reader.waitingBytes === 0 && !this.#outbox.blocked
  }

  /** Refuses a request that takes too long to arrive, and cuts a connection that is silent for too long. */
  sweep(): void {
    if (this.#socket.isPaused()) this.#countHeld() // the socket itself may have read on
    if (this.#host.nowMs < this.#deadlineMs) return
    const asking = this.#phase === 'body' || (this.#phase === 'head' && this.#reader.waitingBytes > 0)
    if (asking && !this.#outbox.blocked) this.#refuse(LATE)
    else this.cut()
  }

  /** Gives back what it holds, because all connections together hold too much. */
  drop(): void {
    if (this.#phase === 'upgraded') return this.cut()
    if (this.#phase !== 'answering') return void this.#refuse(TOO_MUCH)
    // The client learns that this answer is the last, and may send the rest again elsewhere (RFC 9112 §9.6).
    this.#droppedRest = true
    this.#reader.clear()
    this.#countHeld()
    this.#socket.resume()
  }

  /** The listener closes: an answer says so by itself, an upgraded connection has to be told. */
  drain(): void {
    if (this.#phase === 'upgraded') this.#upgraded?.draining()
  }

  /** Answers no more requests. Answers that were written are still sent. */
  end(): void {
    this.#flush()
    if (this.#phase === 'gone' || this.#phase === 'ended') return
    this.#phase = 'ended'
    this.#reader.clear()
    this.#head = undefined
    this.#countHeld()
    this.#endedMs = this.#host.nowMs
    if (!this.#outbox.blocked) this.#deadlineMs = this.#endedMs + LINGER_MS
    if (this.#socket.isPaused()) this.#socket.resume()
    if (this.#outbox.written) this.#socket.end()
  }

  cut(): void {
    this.#socket.destroy()
  }

  #onData(bytes: Buffer): void {
    if (this.#phase === 'gone') return
    this.#heardMs = this.#host.nowMs
    if (this.#phase === 'ended') {
      // Bytes after the end are dropped for a while, because a reset would take the refusal away from the client.
      const lastMs = this.#endedMs + this.#host.limits.refusedTimeMaxMs
      if (!this.#outbox.blocked) this.#deadlineMs = Math.min(lastMs, this.#host.nowMs + LINGER_MS)
      return
    }
    if (this.#phase === 'upgraded') return this.#upgraded?.heard(viewOf(bytes))
    if (this.#droppedRest) return this.#countHeld()
    this.#reader.add(bytes)
    if (this.#phase === 'answering' || this.#outbox.blocked) this.#keepUnparsed()
    else if (this.#reader.waitingBytes > TURN_BYTES_MAX) this.#pump()
    else this.#host.turns.add(this)
  }

  /** What is left waits for more bytes, or for the answer in hand. */
  #keepUnparsed(): void {
    this.#reader.keep()
    const waits = this.#phase === 'answering' || this.#outbox.blocked
    if (waits && this.#reader.waitingBytes > this.#host.limits.pipelinedBytesMax) this.#socket.pause()
    this.#countHeld()
  }

  #countHeld(): void {
    const change = this.#holdsBytes() - this.heldBytes
    if (change === 0) return
    this.heldBytes += change
    this.#host.onHeld(change)
  }

  #holdsBytes(): number {
    if (this.#phase === 'ended' || this.#phase === 'gone') return 0
    return this.#reader.heldBytes + this.#socket.readableLength
  }

  #pump(): void {
    if (this.#pumping) return
    this.take()
    this.send()
  }

  /** Takes requests until one has to wait for its answer or for more bytes. */
  take(): void {
    this.#pumping = true
    while (this.#canTake() && this.#step());
    this.#pumping = false
  }

  send(): void {
    this.#keepUnparsed()
    if (this.#phase === 'gone' || this.#phase === 'ended') return
    if (this.#phase === 'answering') this.#outbox.flushSoon()
    else {
      this.#flush()
      if (this.#outbox.blocked) return
      if (this.#sentAll) this.end()
      else if (this.#socket.isPaused()) this.#socket.resume()
    }
  }

  #canTake(): boolean {
    return (this.#phase === 'head' || this.#phase === 'body') && !this.#outbox.blocked
  }

  /** @returns false where more bytes are needed */
  #step(): boolean {
    return this.#phase === 'head' ? this.#takeHead() : this.#takeBody()
  }

  #takeHead(): boolean {
    const { nowMs, limits } = this.#host
    const wasInHead = this.#reader.isInHead
    const head = this.#reader.takeHead()
    if (head === undefined) {
      // The time of a head begins with its first byte.
      if (!wasInHead && this.#reader.isInHead) this.#deadlineMs = nowMs + limits.headTimeMaxMs
      return false
    }
    if (head instanceof Refusal) return this.#refuse(head)
    const request = new Request(head, this)
    const refused = this.#visits.enter(request)
    if (refused !== undefined) return this.#turnAway(head, refused)
    this.#request = request
    this.#head = head
    this.#phase = 'body'
    if (this.#reader.hasBody(head)) return true
    this.#deadlineMs = nowMs + limits.requestTimeMaxMs
    if (head.expectsContinue && this.#reader.waitingBytes === 0) this.#outbox.putText(CONTINUE)
    return true
  }

  /** Drops the body if it is there, and the connection goes on. If it is still to come, the connection ends. */
  #turnAway(head: RequestHead, response: HttpResponse<WholeBody>): boolean {
    const stays = this.#reader.hasBody(head) && head.keepAlive && !this.#host.draining
    this.#writer.put(response, head, stays)
    if (!stays) {
      this.end()
      return false
    }
    this.#reader.skipBody(head)
    this.#deadlineMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
    return true
  }

  #takeBody(): boolean {
    const request = this.#request as Request
    const head = this.#head as RequestHead
    const body = this.#reader.takeBody(head)
    if (body instanceof Refusal) return this.#refuse(body)
    const refused = head.chunked
      ? this.#visits.grown(request, body?.length ?? this.#reader.bodyBytes)
      : undefined
    if (refused !== undefined) {
      this.#writer.put(refused, head, false)
      return this.#endUnread()
    }
    if (body === undefined) return false
    request.body = body
    this.#ask(request)
    return true
  }

  #ask(request: Request): void {
    this.#phase = 'answering'
    this.#deadlineMs = Number.POSITIVE_INFINITY // how long an answer may take is its handler's to limit
    try {
      const answer = this.#host.handler(request)
      if (answer instanceof Promise) answer.then(this.#answer, this.#fail)
      else this.#answer(answer)
    } catch {
      this.#fail() // a bug that the handler has logged: this request ends
    }
  }

  readonly #fail = (): void => this.#answer(FAILED)

  readonly #answer = (answer: HttpAnswer): void => {
    if (this.#phase !== 'answering') return giveUp(answer) // the client has gone meanwhile
    const head = this.#head as RequestHead
    if ('upgrade' in answer) return this.#upgrade(answer, head)
    if (isStream(answer.body)) return this.#stream(answer, answer.body, head)
    const stays = this.#staysAfter(head)
    this.#finish()
    this.#writer.put(answer as HttpResponse<WholeBody>, head, stays)
    this.#goOn(stays)
  }

  /** The request in hand has its answer. */
  #finish(): void {
    this.#request = undefined
    this.#streamed = undefined
    this.#head = undefined
    this.#phase = 'head'
    this.#deadlineMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
  }

  #staysAfter({ keepAlive }: RequestHead): boolean {
    return keepAlive && !this.#host.draining && !this.#droppedRest
  }

  #goOn(stays: boolean): void {
    if (!stays) this.end()
    else if (this.#reader.waitingBytes > 0) this.#pump()
    else if (!this.#pumping) this.#settle()
  }

  /** The request stays in hand until the stream has ended. HTTP/1.0 knows no chunks: there the connection ends with the body. */
  #stream(response: HttpResponse, stream: ByteStream, head: RequestHead): void {
    const isChunked = head.minorVersion === 1
    const stays = isChunked && this.#staysAfter(head)
    const text = this.#writer.headOf(response, isChunked ? 'chunked' : undefined, stays ? undefined : 'close')
    if (text === undefined || isBodiless(response.status, head)) {
      giveUp(response)
      if (text === undefined) return this.#answer(FAILED)
      this.#outbox.putText(text)
      this.#finish()
      return this.#goOn(stays)
    }
    this.#streamed = this.#writer.stream(stream, {
      ...{ head: text, isChunked, sent: () => this.#limitTaking(), over: () => response.taken?.() },
      end: () => {
        this.#finish()
        this.#goOn(stays && this.#staysAfter(head))
      },
      broke: (cause, begun) => {
        this.#host.onBroken(cause)
        if (!begun) this.#answer(FAILED)
        else if (isChunked || 'encrypted' in this.#socket) this.cut()
        else this.#socket.resetAndDestroy() // after an orderly end, the part would pass for the whole
      },
    })
    this.#streamed.ask()
  }

  /** While the client has bytes to take, it has so long to take some. */
  #limitTaking(): void {
    if (this.#outbox.unreadBytes > 0) this.#deadlineMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
  }

  #upgrade(answer: HttpUpgrade, head: RequestHead): void {
    const headers = { ...answer.headers, upgrade: answer.protocol }
    const text = offersUpgrade(head, answer.protocol)
      ? this.#writer.headOf({ status: 101, headers }, undefined, 'upgrade')
      : undefined
    if (text === undefined) return this.#answer(FAILED)
    this.#outbox.putText(text)
    this.#finish()
    this.#phase = 'upgraded'
    this.#deadlineMs = Number.POSITIVE_INFINITY
    const early = this.#reader.clear()
    this.#socket.resume()
    const socket: UpgradedSocket = {
      remote: this.remote,
      write: (parts) => this.#sendUpgraded(parts),
      unreadBytes: () => this.unreadBytes,
      pause: () => void this.#socket.pause(),
      resume: () => void this.#socket.resume(),
      end: () => this.end(),
      cut: () => this.cut(),
    }
    this.#upgraded = new Upgraded(socket, (cause) => this.#host.onBroken(cause))
    this.#upgraded.start(answer.upgrade)
    this.#flush()
    if (early.length > 0) this.#socket.unshift(early)
    if (this.#host.draining) this.drain()
  }

  #sendUpgraded(parts: Parts): boolean {
    if (this.#phase !== 'upgraded') return true
    this.#outbox.send(parts)
    this.#limitTaking()
    return !this.#outbox.blocked
  }

  /** After an answer with nothing read ahead. */
  #settle(): void {
    this.#flush()
    if (this.#sentAll && !this.#outbox.blocked) this.end()
    else if (!this.#outbox.blocked && this.#socket.isPaused()) this.#socket.resume()
  }

  #flush(): void {
    this.#outbox.flush()
    // The client's time to take its answer begins anew each time that it takes some.
    if (this.#outbox.blocked) this.#deadlineMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
    else this.#leave()
  }

  #leave(): void {
    if (this.#outbox.unreadBytes === 0) this.#visits.leave(this.#request)
  }

  /** The client has all that was written. A handler or an owner may take its time for more. */
  #onTaken(): void {
    if (this.#phase === 'answering' || this.#phase === 'upgraded') this.#deadlineMs = Number.POSITIVE_INFINITY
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
    const { nowMs, limits } = this.#host
    this.#deadlineMs = nowMs + limits.idleTimeMaxMs
    if (!this.#outbox.drained()) return
    this.#leave()
    if (this.#phase === 'ended') {
      this.#deadlineMs = nowMs + LINGER_MS
      this.#socket.end()
    } else if (this.#phase === 'answering') this.#deadlineMs = Number.POSITIVE_INFINITY
    else this.#pump()
  }

  #onEnd(): void {
    this.#host.turns.run() // its last request may wait there
    this.#sentAll = true
    // A half-closed connection looks like a closed one. As with node:http, a client that waits for an answer keeps its side open.
    if (this.#phase === 'answering') this.cut()
    else if (!this.#outbox.blocked) this.end()
  }

  #onClose(): void {
    this.#phase = 'gone'
    this.#streamed?.cancel()
    this.#outbox.close()
    this.#reader.clear()
    this.#countHeld()
    this.#request?.abort()
    this.#request = undefined
    this.#leave()
    this.#upgraded?.closed()
    this.#host.onGone(this)
  }

  /** Nothing that follows on this connection can be trusted to be a request. */
  #refuse(refusal: Refusal): false {
    this.#writer.refuse(refusal)
    return this.#endUnread()
  }

  /** The request in hand reaches no handler. */
  #endUnread(): false {
    this.#request = undefined
    this.end()
    return false
  }
}

/** Of an answer that is not sent, nothing is read. */
function giveUp(answer: HttpAnswer): void {
  if ('upgrade' in answer) return
  if (isStream(answer.body)) answer.body.cancel()
  answer.taken?.()
}
