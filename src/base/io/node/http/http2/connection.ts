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
import type { BufferKind, ConnectionHost } from '#base/io/node/http/connection/host.ts'
import type { ExchangeOwner } from '#base/io/node/http/exchange.ts'
import type { SocketOwner, UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import { RESET_STREAMS_MAX, withStreamLimit } from './stream-limit.ts'
import { Http2Stream, type StreamOwner } from './stream.ts'

/**
 * The connection's flow-control window, which lets several request bodies arrive at once. Each stream keeps
 * the default window of 64 KiB.
 */
const CONNECTION_WINDOW_BYTES = 1024 * 1024
const UNLIMITED = 2 ** 32 - 1
/**
 * Lifts the limits with which node:http2 ends a whole connection, although its caller may only be busy. The listener
 * counts the memory of all streams, the gate bounds the work of cancelled requests, and `#feed` shares the thread.
 */
const SESSION_LIMITS = {
  streamResetBurst: UNLIMITED,
  streamResetRate: UNLIMITED,
  maxSessionMemory: UNLIMITED,
  maxSessionRejectedStreams: UNLIMITED,
  maxSessionInvalidFrames: UNLIMITED,
  maxSettings: 100, // as in geth
}
/** The frames that need a reply (a request, PING or SETTINGS) after which a connection lets others run. */
const TURN_FRAMES_MAX = 250
/**
 * The most bytes that the session gets at once. With `TURN_FRAMES_MAX`, that keeps a turn below the 1,000 queued
 * replies at which nghttp2 ends a connection.
 */
const SLICE_BYTES = 6 * 1024
const NOTHING = new Uint8Array(0)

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
  /** The deadline that applies while there are no streams. */
  readonly #deadline: Deadline
  /** Called when admission control has accepted a request, or has let it wait. */
  readonly onAdmitted: () => void
  /** The callback of a write that waits for the socket to become writable. */
  #onWritten: (() => void) | undefined
  /** The bytes that the session has not received yet. The socket is paused while there are any. */
  #input: Uint8Array = NOTHING
  #wantsInput = true
  /** The frames that have needed a reply since the connection has last let others run. */
  #turnFrames = 0

  constructor(socket: UpgradedSocket, connection: ExchangeOwner) {
    const { host } = connection
    this.remote = socket.remote
    this.host = host
    this.#socket = socket
    this.onAdmitted = () => connection.onAdmitted()
    this.#deadline = new Deadline(host)
    this.#deadline.forClient()

    // Adapt the socket to the Duplex that node:http2 requires.
    const { streamsMax, http2HeadBytesMax, headersMax } = host.limits
    let hasWritten = false
    const end = (done: () => void): void => {
      socket.end()
      done()
    }
    this.#duplex = new Duplex({
      readableHighWaterMark: 0, // `#feed` holds the input
      read: () => {
        this.#wantsInput = true
        this.#feed()
      },
      writev: (chunks, done) => {
        const given = chunks.map(({ chunk }) => chunk as Uint8Array)
        const parts = hasWritten ? given : [withStreamLimit(given, streamsMax)]
        hasWritten = true
        if (socket.write(parts)) done()
        else this.#onWritten = done
      },
      final: end,
      destroy: (_error, done) => end(() => done(null)),
    })

    this.#session = performServerHandshake(this.#duplex, {
      settings: {
        maxConcurrentStreams: streamsMax + RESET_STREAMS_MAX,
        maxHeaderListSize: http2HeadBytesMax,
      },
      maxHeaderListPairs: headersMax,
      ...SESSION_LIMITS,
    })
    this.#session.setLocalWindowSize(CONNECTION_WINDOW_BYTES)
    this.#session.on('error', () => {}) // a protocol error; the session closes itself
    this.#session.on('stream', (raw, headers) => {
      const stream = new Http2Stream(raw, headers, this)
      this.#streams.add(stream)
      stream.start()
    })
    for (const event of ['stream', 'ping', 'remoteSettings'])
      this.#session.on(event, () => this.#countFrame())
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
  shed(of: BufferKind): void {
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
    this.#input = this.#input.length === 0 ? bytes : Buffer.concat([this.#input, bytes])
    this.#feed()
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

  /**
   * Passes input to the session until it signals backpressure, or has had its share of frames for this
   * iteration of the event loop. A caller that cancels without pause is thus slowed down, and others keep their turns.
   */
  #feed(): void {
    while (this.#input.length > 0 && this.#wantsInput && this.#turnFrames < TURN_FRAMES_MAX) {
      const input = this.#input
      const isLast = input.length <= SLICE_BYTES
      this.#input = isLast ? NOTHING : input.subarray(SLICE_BYTES)
      this.#wantsInput = this.#duplex.push(isLast ? input : input.subarray(0, SLICE_BYTES))
    }

    if (this.#input.length > 0) this.#socket.pause()
    else this.#socket.resume()
  }

  #countFrame(): void {
    if (++this.#turnFrames !== TURN_FRAMES_MAX) return

    setImmediate(() => {
      this.#turnFrames = 0
      if (!this.#duplex.destroyed) this.#feed()
    })
  }
}
