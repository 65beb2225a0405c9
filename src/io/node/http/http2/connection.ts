/**
 * An HTTP/2 connection (RFC 9113), which a client starts by sending the preface instead of an HTTP/1.1 request.
 *
 * node:http2 does the framing. The socket stays with the listener, as after an upgrade, so it counts towards the
 * same limits on connections and memory, and each stream passes the same gate and handler.
 */
import { performServerHandshake, type ServerHttp2Session } from 'node:http2'
import { Duplex } from 'node:stream'
import { Deadline } from '#io/node/http/connection/deadline.ts'
import type { ConnectionHost } from '#io/node/http/connection/host.ts'
import type { SocketOwner, UpgradedSocket } from '#io/net/upgraded-socket.ts'
import { type ExchangeOwner, Http2Exchange } from './exchange.ts'

/** Lets several request bodies arrive at once. Each stream keeps the default window of 64 KiB. */
const CONNECTION_WINDOW_BYTES = 1024 * 1024
/** Above this, Node rejects new streams. It is more than all streams of a connection can buffer. */
const SESSION_MEMORY_MB = 64

export class Http2Connection implements SocketOwner, ExchangeOwner {
  /** The request bytes of all streams that no handler has received yet. */
  heldBytes = 0
  /** The response bytes of all streams that wait for the client. */
  unreadBytes = 0
  readonly remote: string
  readonly host: ConnectionHost
  readonly #socket: UpgradedSocket
  readonly #stream: Duplex
  readonly #session: ServerHttp2Session
  readonly #exchanges = new Set<Http2Exchange>()
  /** Applies while there are no streams. */
  readonly #deadline: Deadline
  #onFirstRequest: (() => void) | undefined
  #onWritten: (() => void) | undefined

  constructor(socket: UpgradedSocket, host: ConnectionHost, onFirstRequest: () => void) {
    this.remote = socket.remote
    this.host = host
    this.#socket = socket
    this.#onFirstRequest = onFirstRequest
    this.#deadline = new Deadline(host)
    const end = (done: () => void): void => {
      socket.end()
      done()
    }
    this.#stream = new Duplex({
      read: () => socket.resume(),
      writev: (chunks, done) => {
        if (socket.write(chunks.map(({ chunk }) => chunk as Uint8Array))) done()
        else this.#onWritten = done
      },
      final: end,
      destroy: (_error, done) => end(() => done(null)),
    })
    const { streamsMax, headBytesMax, headersMax } = host.limits
    this.#session = performServerHandshake(this.#stream, {
      settings: { maxConcurrentStreams: streamsMax, maxHeaderListSize: headBytesMax },
      maxHeaderListPairs: headersMax,
      maxSessionMemory: SESSION_MEMORY_MB,
    })
    this.#session.setLocalWindowSize(CONNECTION_WINDOW_BYTES)
    this.#session.on('error', () => {}) // a protocol error; the session closes itself
    this.#session.on('stream', (stream, headers) => {
      const exchange = new Http2Exchange(stream, headers, this)
      this.#exchanges.add(exchange)
      exchange.start()
    })
  }

  /** True while a handler works on one of the streams. */
  get isBusy(): boolean {
    return [...this.#exchanges].some(({ isHandling }) => isHandling)
  }

  /** Enforces the deadlines of the streams, and closes a connection that has had none for too long. */
  sweep(): void {
    for (const exchange of this.#exchanges) exchange.sweep()
    if (this.#exchanges.size === 0 && this.#deadline.isExpired) this.#session.destroy()
  }

  /** Ends the stream that holds the most, because all connections together use too much memory. */
  shed(of: 'heldBytes' | 'unreadBytes'): void {
    let largest: Http2Exchange | undefined
    for (const exchange of this.#exchanges) if (exchange[of] > (largest?.[of] ?? 0)) largest = exchange
    if (largest === undefined) this.#socket.cut()
    else largest.shed()
  }

  onAdmitted(): void {
    this.#onFirstRequest?.()
    this.#onFirstRequest = undefined
  }

  onHeld(changeBytes: number): void {
    this.heldBytes += changeBytes
    this.host.onHeld(changeBytes)
  }

  onUnread(changeBytes: number): void {
    this.unreadBytes += changeBytes
    this.host.onUnread(changeBytes)
  }

  onEnded(exchange: Http2Exchange): void {
    this.#exchanges.delete(exchange)
    this.#deadline.forClient()
  }

  onBytes(bytes: Uint8Array): void {
    if (!this.#stream.push(bytes)) this.#socket.pause()
  }

  onWritable(): void {
    const done = this.#onWritten
    this.#onWritten = undefined
    done?.()
  }

  /** Sends GOAWAY, so that the client sends further requests elsewhere, and closes after the open streams. */
  onDraining(): void {
    this.#session.close()
  }

  onClosed(): void {
    for (const exchange of this.#exchanges) exchange.abort()
    this.onWritable()
    this.#session.destroy()
    this.#stream.destroy()
  }
}
