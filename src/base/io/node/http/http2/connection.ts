/**
 * An HTTP/2 connection (RFC 9113), which a caller starts by sending the preface instead of an HTTP/1.1 request.
 *
 * node:http2 does the framing, but the HTTP listener keeps the socket, and passes its bytes to and from this
 * class. The connection therefore counts towards the same limits on connections and memory as one with
 * HTTP/1.1, and each stream goes through the same admission control and handler.
 */
import { performServerHandshake, type ServerHttp2Session } from 'node:http2'
import { Duplex } from 'node:stream'
import { Deadline } from '#base/io/node/http/connection/deadline.ts'
import type { ConnectionHost } from '#base/io/node/http/connection/host.ts'
import type { ExchangeOwner } from '#base/io/node/http/exchange.ts'
import type { SocketOwner, UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import { Http2Stream, type StreamOwner } from './stream.ts'

/**
 * The connection's flow-control window, which lets several request bodies arrive at once. Each stream keeps
 * the default window of 64 KiB.
 */
const CONNECTION_WINDOW_BYTES = 1024 * 1024
/**
 * The session memory above which Node rejects new streams. It is more than all streams of a connection can
 * buffer.
 */
const SESSION_MEMORY_MB = 64

export class Http2Connection implements SocketOwner, StreamOwner {
  /** The request bytes of all streams that no handler has received yet. */
  heldBytes = 0
  /** The response bytes of all streams that wait for the caller. */
  unreadBytes = 0
  readonly remote: string
  readonly host: ConnectionHost

  readonly #socket: UpgradedSocket
  readonly #duplex: Duplex
  readonly #session: ServerHttp2Session
  readonly #streams = new Set<Http2Stream>()
  /**
   * The deadline that applies while there are no streams: for the first request's headers, or for the next
   * request.
   */
  readonly #deadline: Deadline
  /** Called when admission control has accepted a request, or has let it wait. */
  readonly onAdmitted: () => void
  /** The callback of a write that waits for the socket to become writable. */
  #onWritten: (() => void) | undefined

  constructor(socket: UpgradedSocket, connection: ExchangeOwner) {
    const { host } = connection
    this.remote = socket.remote
    this.host = host
    this.#socket = socket
    this.onAdmitted = () => connection.onAdmitted()
    this.#deadline = new Deadline(host)
    this.#deadline.forHead()

    // Adapt the socket to the Duplex that node:http2 requires.
    const end = (done: () => void): void => {
      socket.end()
      done()
    }
    this.#duplex = new Duplex({
      read: () => socket.resume(),
      writev: (chunks, done) => {
        if (socket.write(chunks.map(({ chunk }) => chunk as Uint8Array))) done()
        else this.#onWritten = done
      },
      final: end,
      destroy: (_error, done) => end(() => done(null)),
    })

    const { streamsMax, headBytesMax, headersMax } = host.limits
    this.#session = performServerHandshake(this.#duplex, {
      settings: { maxConcurrentStreams: streamsMax, maxHeaderListSize: headBytesMax },
      maxHeaderListPairs: headersMax,
      maxSessionMemory: SESSION_MEMORY_MB,
    })
    this.#session.setLocalWindowSize(CONNECTION_WINDOW_BYTES)
    this.#session.on('error', () => {}) // a protocol error; the session closes itself
    this.#session.on('stream', (raw, headers) => {
      const stream = new Http2Stream(raw, headers, this)
      this.#streams.add(stream)
      stream.start()
    })
  }

  /** True while a handler works on one of the streams. */
  get isBusy(): boolean {
    return [...this.#streams].some(({ exchange }) => exchange.isWaitingForServer)
  }

  /** Enforces the deadlines of the streams, and closes a connection that has had none for too long. */
  sweep(): void {
    for (const stream of this.#streams) stream.sweep()
    if (this.#streams.size === 0 && this.#deadline.isExpired) this.#session.destroy()
  }

  /**
   * Ends the stream that holds the most bytes of the given kind, because all connections together use too
   * much memory. If no stream holds any, it closes the whole connection.
   */
  shed(of: 'heldBytes' | 'unreadBytes'): void {
    let largest: Http2Stream | undefined
    for (const stream of this.#streams) if (stream[of] > (largest?.[of] ?? 0)) largest = stream
    if (largest === undefined) this.#socket.cut()
    else largest.shed()
  }

  onHeld(changeBytes: number): void {
    this.heldBytes += changeBytes
    this.host.onHeld(changeBytes)
  }

  onUnread(changeBytes: number): void {
    this.unreadBytes += changeBytes
    this.host.onUnread(changeBytes)
  }

  onEnded(stream: Http2Stream): void {
    this.#streams.delete(stream)
    this.#deadline.forClient()
  }

  onBytes(bytes: Uint8Array): void {
    if (!this.#duplex.push(bytes)) this.#socket.pause()
  }

  onWritable(): void {
    const done = this.#onWritten
    this.#onWritten = undefined
    done?.()
  }

  /** Sends GOAWAY, so that the caller sends further requests elsewhere, and closes after the open streams. */
  onDraining(): void {
    this.#session.close()
  }

  onClosed(): void {
    for (const stream of this.#streams) stream.abort()
    this.onWritable()
    this.#session.destroy()
    this.#duplex.destroy()
  }
}
