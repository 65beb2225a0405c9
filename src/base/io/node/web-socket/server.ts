/**
 * The WebSocket server (RFC 6455). The HTTP server hands over the upgraded connection, and `ws` parses
 * incoming frames. Messages are buffered up to a limit and never compressed. Outgoing messages are framed
 * by `message-sender.ts`, so that many callers can share the same bytes.
 * `open-sockets.ts` bounds the memory of all messages.
 */
import { createHash } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { Duplex } from 'node:stream'
import { type Server, WebSocket, WebSocketServer as Framing } from 'ws'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import { type HttpResponse, offersUpgrade, type BufferedBody } from '#base/io/net/http.ts'
import type { SocketOwner, UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import type { ServedWebSocket, WebSocketServer } from '#base/io/net/web-socket.ts'
import { CLOSE_FRAME, closeForMemory } from './low-memory-close.ts'
import { MessageSender } from './message-sender.ts'
import { ReadThrottle } from './read-throttle.ts'
import { markActive } from './idle-callers.ts'
import { OpenSockets, PIECE_BYTES, type TrackedSocket } from './open-sockets.ts'

/** The GUID that is hashed with a handshake's key (RFC 6455 §1.3). */
const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
const CLOSE_GOING_AWAY = 1001
const CLOSE_TOO_BIG = 1009
const CLOSE_INTERNAL_ERROR = 1011
/** The size of an empty frame from a caller: its header and its mask. */
const FRAME_BYTES = 6

/**
 * Creates a WebSocket server. It pings idle callers, and limits the total memory of incomplete and of unsent
 * messages by disconnecting the caller that uses the most.
 */
export function createWebSocketServer(options: {
  readonly messageBytesMax: number
  readonly budget?: Pick<MemoryBudget, 'isExceeded'> | undefined
}): WebSocketServer {
  const { budget = FIXED_BUDGET } = options

  const framing = new Framing({
    WebSocket: FramedSocket,
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    autoPong: false,
    maxPayload: options.messageBytesMax,
    // Do not limit the number of pieces of a message, because each one counts towards the memory budget.
    ...{ maxFragments: 0, maxBufferedChunks: 0 },
    // Accept text that is not UTF-8, as geth does.
    skipUTF8Validation: true,
  })
  const open = new OpenSockets(budget)

  return {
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
        upgrade: (socket) => serve(socket, key, { framing, open, onConnection }),
      }
    },
  }
}

/** A socket of `ws` that names the option when a message is too large. */
class FramedSocket extends WebSocket {
  declare readonly _receiver: { readonly _fragments: readonly unknown[] }

  /** The number of fragments that are retained for the incomplete message. `ws` has no event for them. */
  get fragmentCount(): number {
    return this._receiver._fragments.length
  }

  override close(code?: number, reason?: string | Buffer): void {
    super.close(code, code === CLOSE_TOO_BIG ? 'the message exceeds --max-message-size' : reason)
  }
}

interface FrameDeps {
  readonly framing: Server<typeof FramedSocket>
  readonly open: OpenSockets
  readonly onConnection: (connection: ServedWebSocket) => void
}

/** Returns the owner of an upgraded socket. If the socket is closed for memory, it lets go of all protocol state. */
function serve(socket: UpgradedSocket, key: string, deps: FrameDeps): SocketOwner {
  let owner = frame(socket, key, deps, (last) => {
    owner = last
  })

  return {
    onBytes: (bytes) => owner.onBytes(bytes),
    onWritable: () => owner.onWritable(),
    onDraining: () => owner.onDraining(),
    onClosed: () => owner.onClosed(),
  }
}

/**
 * Runs the WebSocket protocol on an upgraded socket.
 *
 * @param key the handshake's Sec-WebSocket-Key
 * @param handOver passes the socket to another owner
 */
function frame(
  socket: UpgradedSocket,
  key: string,
  { framing, open, onConnection }: FrameDeps,
  handOver: (owner: SocketOwner) => void,
): SocketOwner {
  /** Received bytes that belong to no complete message or control frame yet. */
  let unframedBytes = 0
  /** The fragments of the incomplete message whose memory has been counted. */
  let fragmentCount = 0
  let isHandedOver = false

  const throttle = new ReadThrottle(socket, (bytes) => {
    if (watched === undefined || framed === undefined) return stream.push(bytes)

    markActive(watched, performance.now())
    unframedBytes += bytes.length
    open.hold(watched, PIECE_BYTES + bytes.length)
    const wantsMore = isHandedOver || stream.push(bytes)

    // Count the new fragments too, because one read may have thousands.
    const newFragments = framed.fragmentCount - fragmentCount
    fragmentCount += newFragments
    if (newFragments > 0) open.hold(watched, newFragments * PIECE_BYTES)
    return wantsMore || isHandedOver
  })
  const sender = new MessageSender(socket.write, {
    onHeld: (parts, change) => open.holdUnsent(parts, change),
    onBlocked: () => watched && open.pace(watched),
    onBroken: () => framed?.close(CLOSE_INTERNAL_ERROR, 'a response was interrupted'),
  })
  const stream: Duplex = streamOver(socket, { throttle, sender, isHandedOver: () => isHandedOver })

  /** Frees all messages, and has `ws` report the loss of the connection. */
  const stop = (): void => {
    throttle.close()
    sender.stop()
    if (watched !== undefined) open.delete(watched)
    stream.push(null)
    stream.destroy()
  }

  const shed: TrackedSocket['shed'] = (unwritten) => {
    isHandedOver = true
    stop()
    if (unwritten === undefined) socket.cut()
    else handOver(closeForMemory(socket, unwritten))
  }

  // Pass `ws` only the headers it needs. It would reject a list of protocols, or select a subprotocol that
  // is never reported to the caller.
  const headers = { upgrade: 'websocket', 'sec-websocket-key': key, 'sec-websocket-version': '13' }
  const request = { method: 'GET', headers } as unknown as IncomingMessage

  let leave = (): void => framed?.close(CLOSE_GOING_AWAY)
  let framed: FramedSocket | undefined
  let watched: TrackedSocket | undefined
  framing.handleUpgrade(request, stream, Buffer.alloc(0), (webSocket) => {
    framed = webSocket
    const tracked = createTrackedSocket(webSocket, { socket, sender, throttle, shed })

    watched = tracked
    open.add(tracked)

    // Stop counting the received bytes once they form a complete message.
    const release = (): void => {
      unframedBytes = 0
      fragmentCount = 0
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
    const setBacklog = (bytes: number): void => open.setBacklog(tracked, bytes)
    onConnection({ ...served, setBacklog, pauseReads: (delayMs) => throttle.pauseFor(delayMs) })
  })

  return {
    onBytes: (bytes) => throttle.push(bytes),
    onWritable: () => sender.onWritable(),
    onDraining: () => leave(),
    onClosed: stop,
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

function createTrackedSocket(
  framed: WebSocket,
  parts: Pick<TrackedSocket, 'sender' | 'shed'> & { socket: UpgradedSocket; throttle: ReadThrottle },
): TrackedSocket {
  const { socket, sender, throttle, shed } = parts
  return {
    sender,
    shed,
    setSuspended: (isSuspended) => throttle.setSuspended(isSuspended),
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
function streamOver(
  socket: UpgradedSocket,
  {
    throttle,
    sender,
    isHandedOver,
  }: { throttle: ReadThrottle; sender: MessageSender; isHandedOver(): boolean },
): Duplex {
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
      if (!isHandedOver()) socket.cut()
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
