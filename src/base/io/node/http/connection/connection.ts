/**
 * One accepted socket, and the limits that hold whatever protocol it carries. It begins with HTTP/1.1, and
 * may be handed over to HTTP/2, or after an upgrade to an *owner* that implements another protocol, such as
 * WebSocket.
 *
 * It has no timers. Instead, the listener calls `sweep` about twice a second, which checks the deadlines.
 * `host` is the state that all connections of the listener share.
 *
 * A connection that has ended reads and discards input for a while (lingering close), because a reset could destroy
 * the last response before the caller reads it.
 */
import type { Socket } from 'node:net'
import type { ByteParts } from '#base/lib/bytes.ts'
import { UpgradedConnection } from '#base/io/net/upgraded-connection.ts'
import type { HttpUpgrade } from '#base/io/net/http.ts'
import { Http1Connection, type Http1Owner } from '#base/io/node/http/http1/connection.ts'
import { Http2Connection } from '#base/io/node/http/http2/connection.ts'
import { releaseRead, viewOf } from '#base/io/node/http/retained-bytes.ts'
import { Deadline } from './deadline.ts'
import type { BufferKind, ConnectionHost } from './host.ts'
import { SocketWriter } from './socket-writer.ts'
import type { TurnReader } from './turn.ts'

/** A longer read is served at once, so that little memory waits for the end of a turn. */
const DEFERRED_BYTES_MAX = 4_096

export class HttpConnection implements Http1Owner, TurnReader {
  readonly socket: Socket
  readonly host: ConnectionHost
  readonly remote: string
  readonly openedMs: number
  /**
   * The time of the last sweep at which the caller had no unread response bytes, or fewer than at the sweep
   * before.
   */
  progressMs: number
  /** True once the caller has closed its sending side. */
  isHalfClosed = false
  isSlow = false

  /** The value of `unreadBytes` at the last sweep. */
  #sweptUnreadBytes = 0
  readonly #writer: SocketWriter
  /** The deadline that applies while the caller has unread bytes, and after the connection has ended. */
  readonly #deadline: Deadline

  // The current protocol: either `#http1` or `#upgraded` is set while requests are served. HTTP/2 runs on
  // `#upgraded`.
  #http1: Http1Connection | undefined
  #http2: Http2Connection | undefined
  #upgraded: UpgradedConnection | undefined

  /** Bytes that wait until the other sockets have been read. */
  #read: Buffer | undefined
  #onFirstRequest: (() => void) | undefined
  #endedMs: number | undefined
  #lastReadMs: number

  constructor(socket: Socket, host: ConnectionHost, onFirstRequest: () => void) {
    this.socket = socket
    this.host = host
    this.remote = unmapAddress(socket.remoteAddress ?? '')
    this.openedMs = host.nowMs
    this.progressMs = host.nowMs
    this.#lastReadMs = host.nowMs
    this.#onFirstRequest = onFirstRequest

    this.#writer = new SocketWriter(socket, host.turn, {
      onUnread: (changeBytes) => this.#onUnread(changeBytes),
      onFlushed: () => this.#onFlushed(),
    })
    this.#deadline = new Deadline(host)
    this.#http1 = new Http1Connection(this)

    socket.on('data', (bytes: Buffer) => this.#onData(bytes))
    socket.on('end', () => this.#onEnd())
    socket.on('close', () => this.#onClose())
    socket.on('error', () => {}) // a reset; `close` follows
  }

  /** Request bytes that no handler has received yet. */
  get heldBytes(): number {
    return (this.#http1 ?? this.#http2)?.heldBytes ?? 0
  }

  /** Response bytes that the caller has not read yet. */
  get unreadBytes(): number {
    return this.#writer.unreadBytes + (this.#http2?.unreadBytes ?? 0)
  }

  get isFlushed(): boolean {
    return this.#writer.isFlushed
  }

  /** The time of the last bytes from the caller, or Infinity while a request is being handled. */
  get idleSinceMs(): number {
    return (this.#http1 ?? this.#http2)?.isBusy ? Number.POSITIVE_INFINITY : this.#lastReadMs
  }

  /** True between the requests of HTTP/1.1. */
  get idle(): boolean {
    return this.#read === undefined && this.#http1?.isIdle === true
  }

  /** Enforces the deadlines, and records whether the caller is reading its responses. */
  sweep(): void {
    const protocol = this.#http1 ?? this.#http2
    protocol?.sweep()

    const { unreadBytes } = this
    if (unreadBytes === 0 || unreadBytes < this.#sweptUnreadBytes) this.progressMs = this.host.nowMs
    this.#sweptUnreadBytes = unreadBytes

    if (this.#deadline.isExpired) this.cut()
  }

  /** Frees request bytes or discards unread responses, because all connections together have too many. */
  drop(kind: BufferKind): void {
    if (this.#http2 !== undefined) this.#http2.shed(kind)
    else if (kind === 'heldBytes') this.#http1?.shed()
    else this.cut()
  }

  /** Notifies the owner of an upgraded connection of the shutdown. Responses in HTTP/1.1 announce it themselves. */
  drain(): void {
    if (this.#endedMs === undefined) this.#upgraded?.draining()
  }

  /**
   * Reports that a request has been admitted. After the first, the listener no longer counts the connection
   * as new.
   */
  onAdmitted(): void {
    this.#onFirstRequest?.()
    this.#onFirstRequest = undefined
  }

  /** Sends parts, unless the connection has ended. Returns false under backpressure. */
  write(parts: ByteParts): boolean {
    if (this.#endedMs !== undefined || this.socket.destroyed) return true
    return this.#writer.send(parts)
  }

  flush(): void {
    this.#writer.flush()
  }

  /** Stops serving requests. Bytes that were already written are still sent. */
  end(): void {
    if (this.#endedMs !== undefined) return
    this.#endedMs = this.host.nowMs
    this.#leaveHttp1()
    this.socket.resume()
    if (this.#writer.isFlushed) this.#linger()
  }

  /**
   * Discards input. Reading the input of rejected requests is wasted work, so all connections share a budget
   * of such bytes, and this one stops reading once that is spent.
   */
  discard(bytes: Buffer): void {
    this.host.droppableBytes -= bytes.length
    if (this.host.droppableBytes < 0) this.socket.pause()
    releaseRead(bytes)
  }

  /** Destroys the socket at once, without sending what the OS does not accept now. */
  cut(): void {
    this.flush()
    this.socket.destroy()
  }

  startHttp2(early: Buffer): void {
    this.handOver((socket) => {
      this.#http2 = new Http2Connection(socket, this)
      return this.#http2
    }, early)
  }

  /**
   * Ends HTTP/1.1, and gives the socket to the owner that `createOwner` returns.
   *
   * @param early bytes that have already been read, and belong to the new protocol
   */
  handOver(createOwner: HttpUpgrade['upgrade'], early: Buffer): void {
    this.#leaveHttp1()

    this.#upgraded = new UpgradedConnection(
      {
        remote: this.remote,
        write: (parts) => this.write(parts),
        unreadBytes: () => {
          this.flush()
          return this.unreadBytes
        },
        pause: () => void this.socket.pause(),
        resume: () => void this.socket.resume(),
        end: () => this.end(),
        cut: () => this.cut(),
      },
      this.host.onBroken,
    )

    this.#upgraded.start(createOwner)
    if (this.isHalfClosed) return this.end()
    if (this.#read !== undefined) this.#read = Buffer.concat([early, this.#read])
    else if (early.length > 0) this.socket.unshift(early)
    if (this.host.draining) this.drain()
  }

  serveRead(): void {
    const bytes = this.#read
    this.#read = undefined
    if (bytes !== undefined && !this.socket.destroyed) this.#serve(bytes)
  }

  #leaveHttp1(): void {
    this.#http1?.close()
    this.#http1 = undefined
  }

  /** Closes the sending side, and gives the caller a limited time to close its own. */
  #linger(): void {
    this.#deadline.forClose()
    this.socket.end()
  }

  #onData(bytes: Buffer): void {
    this.#lastReadMs = this.host.nowMs

    if (this.#read !== undefined) {
      const all = Buffer.concat([this.#read, bytes])
      this.#read = undefined
      this.#serve(all)
    } else if (bytes.length > DEFERRED_BYTES_MAX) {
      this.#serve(bytes)
    } else {
      this.#read = bytes
      this.host.turn.serveSoon(this)
    }
  }

  #serve(bytes: Buffer): void {
    if (this.#http1 !== undefined) return this.#http1.onBytes(bytes)
    if (this.#endedMs === undefined) return this.#upgraded?.receive(viewOf(bytes))

    // The connection has ended. Discard the input, and extend the lingering close if all responses have been
    // sent.
    if (this.#writer.isFlushed) this.#deadline.forClose(this.#endedMs)
    this.discard(bytes)
  }

  /** Counts a change in the unread response bytes. While there are some, each change restarts the caller's time to read them. */
  #onUnread(changeBytes: number): void {
    this.host.onUnread(changeBytes)
    if (this.#writer.unreadBytes > 0) this.#deadline.forClient()
  }

  /** Goes on once all responses have been sent. A connection that has ended begins its lingering close. */
  #onFlushed(): void {
    if (this.socket.destroyed) return
    if (this.#endedMs !== undefined) return this.#linger()

    this.#deadline.clear()
    this.#http1?.onFlushed()
    this.#upgraded?.drained()
  }

  #onEnd(): void {
    this.serveRead()
    this.isHalfClosed = true
    if (this.#http1 === undefined) this.end()
    else this.#http1.onHalfClosed()
  }

  #onClose(): void {
    this.#writer.close()
    this.#leaveHttp1()
    this.#upgraded?.closed()
  }
}

/**
 * Strips the prefix of an IPv4-mapped address, which an IPv6 listener reports for IPv4 callers (RFC 4291
 * §2.5.5.2).
 */
function unmapAddress(address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/i, '')
}
