/**
 * The WebSocket server (RFC 6455). The HTTP server hands over the upgraded connection, and `ws` parses
 * incoming frames. Messages are buffered up to a limit and never compressed. Outgoing messages are framed
 * by `message-sender.ts`, so that many callers can share the same bytes.
 *
 * The server counts three kinds of memory for each WebSocket. *Unfinished* bytes belong to an incoming
 * message that is not complete yet. The *backlog* is the complete messages that the application has not
 * handled yet. These two share one limit. *Unsent* bytes, which belong to outgoing messages that wait for a
 * slow caller, have another.
 */
import { createHash } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { Duplex } from 'node:stream'
import { WebSocket, WebSocketServer as Framing } from 'ws'
import type { ByteParts } from '#base/lib/bytes.ts'
import { createSweeper } from '#base/io/node/clock/sweeper.ts'
import { keepHeapSmall } from '#base/io/node/memory/memory.ts'
import { type BatchSender, batchShortWrites } from '#base/io/node/net/direct/short-writes.ts'
import { type HttpResponse, offersUpgrade, type BufferedBody } from '#base/io/net/http.ts'
import type { SocketOwner, UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import type { ServedWebSocket, WebSocketServer } from '#base/io/net/web-socket.ts'
import { webSocketLimits } from './limits.ts'
import { MessageSender } from './message-sender.ts'
import { ReadThrottle } from './read-throttle.ts'
import { checkIdle, markActive, type MonitoredCaller } from './idle-callers.ts'
import { everyTick } from '#base/io/node/clock/clock.ts'

/** The GUID that is hashed with a handshake's key (RFC 6455 §1.3). */
const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
const CLOSE_GOING_AWAY = 1001
const CLOSE_INTERNAL_ERROR = 1011
/**
 * The most fragments in a message. geth's RPC client sends fragments of 1 KiB, so this allows 256 MiB. The
 * default of `ws`, 16,384 fragments, would reject a message above 16 MiB.
 */
const FRAGMENTS_MAX = 256 * 1024
/**
 * A part of an unsent message counts only once, however many callers wait for it, if it has at least this
 * size.
 */
const SHARED_PART_BYTES_MIN = 4_096
/** The first byte of a close frame. */
const CLOSE_FRAME = 0x88
const SWEEP_MS = 1_000
/**
 * The number of WebSockets from which they take up most of the heap, so that V8 is tuned for a small heap.
 */
const MANY_SOCKETS = 2_000
/** The size of an empty frame from a caller: its header and its mask. */
const FRAME_BYTES = 6
/**
 * The memory that is counted for each piece of data besides its bytes, for the objects that hold it. It
 * dominates for a message that arrives byte by byte.
 */
const PIECE_BYTES = 256

/**
 * Creates a WebSocket server. It pings idle callers, and limits the total memory of incomplete and of unsent
 * messages by disconnecting the caller that uses the most.
 */
export function createWebSocketServer(options: {
  readonly messageBytesMax: number
  /** Without it, messages to many callers are written one by one. */
  readonly sender?: BatchSender | undefined
  /** Override the default limits, for tests. */
  readonly unfinishedBytesMax?: number
  readonly unsentBytesMax?: number
}): WebSocketServer {
  const { sender, unfinishedBytesMax = webSocketLimits.receivedMessagesBytesMax.value } = options
  const { unsentBytesMax = webSocketLimits.unsentMessagesBytesMax.value } = options

  const limits = { maxPayload: options.messageBytesMax, maxFragments: FRAGMENTS_MAX }
  const framing = new Framing({
    noServer: true,
    clientTracking: false,
    ...limits,
    perMessageDeflate: false,
    autoPong: false,
  })
  const open = new OpenSockets(unfinishedBytesMax, unsentBytesMax)

  return {
    batchWrites: (run) => (sender === undefined ? run() : batchShortWrites(sender, run)),
    accept(head, onConnection) {
      const key = head.headers['sec-websocket-key']
      if (!offersUpgrade(head, 'websocket') || head.headers['sec-websocket-version'] !== '13')
        return errorResponse(426, 'WebSocket version 13 is required', {
          upgrade: 'websocket',
          'sec-websocket-version': '13',
        })
      if (head.method !== 'GET' || key === undefined || !/^[+/0-9A-Za-z]{22}==$/.test(key))
        return errorResponse(400, 'a WebSocket handshake requires GET and a 16-byte key')

      const accepted = createHash('sha1')
        .update(key + ACCEPT_SUFFIX)
        .digest('base64')
      return {
        status: 101,
        headers: { 'sec-websocket-accept': accepted },
        protocol: 'websocket',
        upgrade: (socket) => frame(socket, key, { framing, open, onConnection }),
      }
    },
  }
}

/** The open WebSockets of a server. Pings the idle ones, and bounds the memory of their messages. */
class OpenSockets {
  readonly #unfinishedBytesMax: number
  readonly #sockets = new Set<TrackedSocket>()
  /** The unfinished bytes and the backlogs of all sockets together. */
  #unfinishedBytes = 0

  readonly #unsentBytesMax: number
  #unsentBytes = 0
  /** The number of waiting messages that contain each large part. */
  readonly #sharedParts = new Map<Uint8Array, number>()

  constructor(unfinishedBytesMax: number, unsentBytesMax: number) {
    this.#unsentBytesMax = unsentBytesMax
    this.#unfinishedBytesMax = unfinishedBytesMax

    const sweep = createSweeper(this.#sockets, (tracked) => {
      // Treat a socket as active while the server has stopped reading it, because its pong would not be read.
      if (tracked.isSuspended) markActive(tracked, performance.now())
      checkIdle(tracked, performance.now())
    })
    everyTick(SWEEP_MS, sweep)
  }

  add(tracked: TrackedSocket): void {
    this.#sockets.add(tracked)
    if (this.#sockets.size === MANY_SOCKETS) keepHeapSmall()
  }

  /**
   * Changes the memory that is counted for a socket's incomplete message. Above the limit, the socket that
   * uses the most is disconnected.
   */
  hold(tracked: TrackedSocket, changeBytes: number): void {
    tracked.unfinishedBytes += changeBytes
    this.#unfinishedBytes += changeBytes
    if (changeBytes > 0 && this.#unfinishedBytes > this.#unfinishedBytesMax)
      largest(this.#sockets, (each) => each.unfinishedBytes + each.backlogBytes)?.cut()
  }

  /**
   * Records the size of a socket's backlog, and decides whether the socket is still read. Reading stops while
   * the backlog exceeds `backlogBytesMax`. If all sockets together use more than half of their limit for
   * incoming messages, it stops while there is any backlog.
   */
  setBacklog(tracked: TrackedSocket, bytes: number): void {
    if (!this.#sockets.has(tracked)) return
    this.#unfinishedBytes += bytes - tracked.backlogBytes
    tracked.backlogBytes = bytes

    const isTight = this.#unfinishedBytes > this.#unfinishedBytesMax / 2
    tracked.isSuspended = bytes > (isTight ? 0 : webSocketLimits.backlogBytesMax.value)
  }

  /**
   * Counts the parts of outgoing messages that start (1) or stop (-1) waiting for a caller. Above the limit,
   * the callers with the most unsent bytes are disconnected.
   */
  holdUnsent(parts: ByteParts, change: 1 | -1): void {
    for (const part of parts) {
      // Count a large part only when its first message arrives or its last one leaves, because callers share it.
      if (typeof part !== 'string' && part.length >= SHARED_PART_BYTES_MIN) {
        const before = this.#sharedParts.get(part) ?? 0
        const after = before + change
        if (after === 0) this.#sharedParts.delete(part)
        else this.#sharedParts.set(part, after)
        if (before > 0 && after > 0) continue
      }
      this.#unsentBytes += change * (PIECE_BYTES + part.length)
    }

    // Disconnect them in a microtask, because clearing a sender's queue in the middle of its own write would
    // corrupt it.
    if (change > 0 && this.#unsentBytes > this.#unsentBytesMax) queueMicrotask(() => this.#shedUnsent())
  }

  #shedUnsent(): void {
    while (this.#unsentBytes > this.#unsentBytesMax) {
      const slowest = largest(this.#sockets, ({ sender }) => sender.queuedBytes)
      if (slowest === undefined) return
      slowest.sender.stop()
      slowest.cut()
    }
  }

  delete(tracked: TrackedSocket): void {
    this.hold(tracked, -tracked.unfinishedBytes)
    this.setBacklog(tracked, 0)
    this.#sockets.delete(tracked)
  }
}

interface FrameDeps {
  readonly framing: Framing
  readonly open: OpenSockets
  readonly onConnection: (connection: ServedWebSocket) => void
}

/** Runs the WebSocket protocol on an upgraded socket. `key` is the handshake's Sec-WebSocket-Key. */
function frame(socket: UpgradedSocket, key: string, { framing, open, onConnection }: FrameDeps): SocketOwner {
  /** Received bytes that belong to no complete message or control frame yet. */
  let unframedBytes = 0

  const throttle = new ReadThrottle(socket, (bytes) => {
    if (watched !== undefined) {
      markActive(watched, performance.now())
      unframedBytes += bytes.length
      open.hold(watched, PIECE_BYTES + bytes.length)
    }
    return stream.push(bytes)
  })
  const sender = new MessageSender(socket.write, {
    onHeld: (parts, change) => open.holdUnsent(parts, change),
    onBroken: () => framed?.close(CLOSE_INTERNAL_ERROR, 'a response was interrupted'),
  })
  const stream: Duplex = streamOver(socket, throttle, sender)

  // Pass `ws` only the headers it needs. It would reject a list of protocols, or select a subprotocol that
  // is never reported to the caller.
  const headers = { upgrade: 'websocket', 'sec-websocket-key': key, 'sec-websocket-version': '13' }
  const request = { method: 'GET', headers } as unknown as IncomingMessage

  let leave = (): void => framed?.close(CLOSE_GOING_AWAY)
  let framed: WebSocket | undefined
  let watched: TrackedSocket | undefined
  framing.handleUpgrade(request, stream, Buffer.alloc(0), (webSocket) => {
    framed = webSocket
    const tracked = createTrackedSocket(webSocket, socket, sender)

    watched = tracked
    open.add(tracked)

    // Stop counting the received bytes once they form a complete message.
    const release = (): void => {
      unframedBytes = 0
      open.hold(tracked, -tracked.unfinishedBytes)
    }
    webSocket.on('message', release)

    // A control frame may arrive in the middle of a message. In that case, release only the frame's own
    // bytes.
    const onControl = ({ length }: Buffer): void => {
      unframedBytes -= FRAME_BYTES + length
      if (unframedBytes > 0) open.hold(tracked, -FRAME_BYTES - length)
      else release()
      throttle.controlFrame(tracked.lastActiveMs)
    }
    webSocket.on('ping', onControl).on('pong', onControl)
    replyToPings(webSocket)

    const served = servedSocket(webSocket, { socket, sender }, (handler) => {
      leave = handler
    })
    const setBacklog = (bytes: number): void => {
      open.setBacklog(tracked, bytes)
      throttle.setSuspended(tracked.isSuspended)
    }
    onConnection({ ...served, setBacklog, pauseReads: (delayMs) => throttle.pauseFor(delayMs) })
  })

  return {
    onBytes: (bytes) => throttle.push(bytes),
    onWritable: () => sender.onWritable(),
    onDraining: () => leave(),
    onClosed() {
      throttle.close()
      sender.stop()
      if (watched !== undefined) open.delete(watched)
      stream.push(null)
      stream.destroy()
    },
  }
}

/** Replies to pings. Of the pings that arrive together, only the last one gets a pong (RFC 6455 §5.5.3). */
function replyToPings(framed: WebSocket): void {
  let last: Buffer | undefined
  framed.on('ping', (data) => {
    if (last === undefined)
      queueMicrotask(() => {
        framed.pong(last)
        last = undefined
      })
    last = data
  })
}

/** The state that the server keeps for each open WebSocket. */
interface TrackedSocket extends MonitoredCaller {
  readonly sender: MessageSender
  /** The memory used by data received since the last complete message. */
  unfinishedBytes: number
  /** The memory used by complete messages that wait to be handled. */
  backlogBytes: number
  /** True while that backlog keeps the socket from being read. */
  isSuspended: boolean
}

function createTrackedSocket(
  framed: WebSocket,
  socket: UpgradedSocket,
  sender: MessageSender,
): TrackedSocket {
  return {
    sender,
    ping() {
      if (framed.readyState === WebSocket.OPEN) framed.ping()
    },
    cut: () => framed.terminate(),
    acceptedBytes: () => sender.writtenBytes - socket.unreadBytes(),
    lastActiveMs: performance.now(),
    isPinged: false,
    acceptedBefore: 0,
    unfinishedBytes: 0,
    backlogBytes: 0,
    isSuspended: false,
  }
}

/** Returns the socket with the most bytes, or undefined if none has any. */
function largest(
  open: Iterable<TrackedSocket>,
  bytesOf: (tracked: TrackedSocket) => number,
): TrackedSocket | undefined {
  let found: TrackedSocket | undefined
  for (const tracked of open)
    if (bytesOf(tracked) > (found === undefined ? 0 : bytesOf(found))) found = tracked
  return found
}

/** Creates the interface through which the owner of a WebSocket sends and receives messages. */
function servedSocket(
  framed: WebSocket,
  { socket, sender }: { readonly socket: UpgradedSocket; readonly sender: MessageSender },
  onDraining: ServedWebSocket['onDraining'],
): ServedWebSocket {
  framed.on('error', () => {}) // `close` follows
  let isClosing = false
  const isOpen = (): boolean => !isClosing && framed.readyState === WebSocket.OPEN

  return {
    send: (...messages) => (isOpen() ? sender.send(messages) : undefined),
    sendStream: (message) => (isOpen() ? sender.sendStream(message) : message.cancel()),
    flushed: () => sender.flushed(),
    unreadBytes: () => sender.queuedBytes + socket.unreadBytes(),
    onMessage(handler) {
      framed.on('message', (data) => handler(data as Buffer)) // `ws` delivers a Buffer with its default `nodebuffer` type
    },
    onLost: (handler) => void framed.once('close', handler),
    onDraining,
    close(code, reason) {
      isClosing = true
      if (sender.queuedBytes === 0) framed.close(code, reason)
      else void sender.flushed()?.then(() => framed.close(code, reason))
    },
  }
}

/**
 * Adapts the socket to a Duplex for `ws`, which writes only control frames. Writes complete immediately: the HTTP server counts unread bytes,
 * and closes a connection that has too many.
 */
function streamOver(socket: UpgradedSocket, throttle: ReadThrottle, sender: MessageSender): Duplex {
  let begun = false
  const write = (frame: readonly Uint8Array[]): void =>
    sender.betweenFrames(() => {
      socket.write(frame)
      if (frame[0]?.[0] === CLOSE_FRAME) sender.stop() // no message may follow (RFC 6455 §5.5.1)
    })

  return new Duplex({
    read: () => throttle.resume(),
    write(bytes: Uint8Array, _encoding, done) {
      // Skip the first write of `ws`, which is the head of the 101 response that the caller has already
      // received.
      if (begun) write([bytes])
      begun = true
      done()
    },
    writev(chunks, done) {
      write(chunks.map(({ chunk }) => chunk as Uint8Array))
      done()
    },
    final(done) {
      sender.betweenFrames(() => socket.end())
      done()
    },
    destroy(error, done) {
      socket.cut()
      done(error)
    },
  })
}

function errorResponse(
  status: number,
  body: string,
  headers: Readonly<Record<string, string>> = {},
): HttpResponse<BufferedBody> {
  return { status, headers: { 'content-type': 'text/plain', ...headers }, body }
}
