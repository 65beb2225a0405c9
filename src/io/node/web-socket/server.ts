/**
 * The WebSocket server (RFC 6455). The HTTP server hands over the upgraded connection, and `ws` parses
 * incoming frames. Messages are buffered up to a limit and never compressed. Outgoing messages are framed
 * here, so that many clients can share the same bytes.
 */
import { createHash } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { Duplex } from 'node:stream'
import { WebSocket, WebSocketServer as Framing } from 'ws'
import type { ByteParts } from '#lib/bytes.ts'
import { createSweeper } from '#io/node/clock/sweeper.ts'
import { keepHeapSmall } from '#io/node/memory/memory.ts'
import { type BatchSender, batchShortWrites } from '#io/node/net/direct/short-writes.ts'
import { type HttpResponse, offersUpgrade, type BufferedBody } from '#io/net/http.ts'
import type { SocketOwner, UpgradedSocket } from '#io/net/upgraded-socket.ts'
import type { ServedWebSocket, WebSocketServer } from '#io/net/web-socket.ts'
import { ReadThrottle } from './read-throttle.ts'
import { checkIdle, markActive, type MonitoredClient } from './idle-clients.ts'

/** Partly received messages of all WebSockets; above it the one that holds the most is closed. */
const PARTIAL_MESSAGES_BYTES_MAX = 128 * 1024 * 1024
/** RFC 6455 §1.3. */
const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
const CLOSE_GOING_AWAY = 1001
const SWEEP_MS = 1_000
/** With this many WebSockets or more, they take up most of the heap. */
const MANY_SOCKETS = 2_000
/** The size of an empty client frame. */
const FRAME_BYTES = 6
/**
 * The overhead of the objects that `ws` keeps per piece. It dominates for a message that arrives byte by
 * byte.
 */
const PIECE_BYTES = 256

/**
 * Creates a WebSocket server. It pings idle clients, and limits the total memory of incomplete messages by
 * disconnecting the largest holder.
 */
export function createWebSocketServer(options: {
  readonly messageBytesMax: number
  /** Without it, messages to many clients are written one by one. */
  readonly sender?: BatchSender | undefined
  /** Overrides the default limit, for tests. */
  readonly unfinishedBytesMax?: number
}): WebSocketServer {
  const { sender, unfinishedBytesMax = PARTIAL_MESSAGES_BYTES_MAX } = options
  const framing = new Framing({
    noServer: true,
    clientTracking: false,
    maxPayload: options.messageBytesMax,
    perMessageDeflate: false,
    autoPong: false,
  })
  const open = new OpenSockets(unfinishedBytesMax)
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

/** The open WebSockets of a server. Pings the idle ones, and bounds the memory of their incomplete messages. */
class OpenSockets {
  readonly #unfinishedBytesMax: number
  readonly #sockets = new Set<TrackedSocket>()
  #unfinishedBytes = 0

  constructor(unfinishedBytesMax: number) {
    this.#unfinishedBytesMax = unfinishedBytesMax
    const sweep = createSweeper(this.#sockets, (one) => checkIdle(one, performance.now()))
    setInterval(sweep, SWEEP_MS).unref()
  }

  add(one: TrackedSocket): void {
    this.#sockets.add(one)
    if (this.#sockets.size === MANY_SOCKETS) keepHeapSmall()
  }

  /** Changes the memory that is counted for a socket. Above the limit, the largest holder is disconnected. */
  hold(one: TrackedSocket, changeBytes: number): void {
    one.unfinishedBytes += changeBytes
    this.#unfinishedBytes += changeBytes
    if (changeBytes > 0 && this.#unfinishedBytes > this.#unfinishedBytesMax)
      largestHolder(this.#sockets)?.framed.terminate()
  }

  delete(one: TrackedSocket): void {
    this.hold(one, -one.unfinishedBytes)
    this.#sockets.delete(one)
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
  const stream: Duplex = streamOver(socket, throttle)
  // Pass `ws` only the headers it needs. It would reject a list of protocols, or select a subprotocol that
  // is never reported to the client.
  const headers = { upgrade: 'websocket', 'sec-websocket-key': key, 'sec-websocket-version': '13' }
  const request = { method: 'GET', headers } as unknown as IncomingMessage
  let leave = (): void => framed?.close(CLOSE_GOING_AWAY)
  let framed: WebSocket | undefined
  let watched: TrackedSocket | undefined
  framing.handleUpgrade(request, stream, Buffer.alloc(0), (made) => {
    framed = made
    const one: TrackedSocket = {
      framed: made,
      ping: () => made.readyState === WebSocket.OPEN && made.ping(),
      cut: () => made.terminate(),
      unreadBytes: socket.unreadBytes,
      lastActiveMs: performance.now(),
      isPinged: false,
      unreadBefore: 0,
      unfinishedBytes: 0,
    }
    watched = one
    open.add(one)
    const release = (): void => {
      unframedBytes = 0
      open.hold(one, -one.unfinishedBytes)
    }
    made.on('message', release)
    // Control frames may arrive in the middle of a message.
    const onControl = ({ length }: Buffer): void => {
      unframedBytes -= FRAME_BYTES + length
      if (unframedBytes > 0) open.hold(one, -FRAME_BYTES - length)
      else release()
      throttle.controlFrame(one.lastActiveMs)
    }
    made.on('ping', onControl).on('pong', onControl)
    replyToPings(made)
    const served = servedSocket(made, socket, (handler) => (leave = handler))
    onConnection({ ...served, pauseReads: (delayMs) => throttle.pauseFor(delayMs) })
  })
  return {
    onBytes: (bytes) => throttle.push(bytes),
    onWritable() {},
    onDraining: () => leave(),
    onClosed() {
      throttle.close()
      if (watched !== undefined) open.delete(watched)
      stream.push(null)
      stream.destroy()
    },
  }
}

/** Of the pings that arrive together, only the last one gets a pong (RFC 6455 §5.5.3). */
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

interface TrackedSocket extends MonitoredClient {
  readonly framed: WebSocket
  /** The memory used by data received since the last complete message. */
  unfinishedBytes: number
}

function largestHolder(open: Iterable<TrackedSocket>): TrackedSocket | undefined {
  let found: TrackedSocket | undefined
  for (const one of open) if (one.unfinishedBytes > (found?.unfinishedBytes ?? 0)) found = one
  return found
}

function servedSocket(
  framed: WebSocket,
  { write, unreadBytes }: UpgradedSocket,
  onDraining: ServedWebSocket['onDraining'],
): ServedWebSocket {
  framed.on('error', () => {}) // `close` follows
  return {
    send(...messages) {
      if (framed.readyState !== WebSocket.OPEN) return
      // In one write, so that no control frame of `ws` comes between the parts of a message.
      const frames: ByteParts[number][] = []
      for (const message of messages) {
        frames.push(frameHead(message))
        for (const part of message) frames.push(part)
      }
      write(frames)
    },
    unreadBytes,
    onMessage(handler) {
      framed.on('message', (data) => handler(data as Buffer)) // `ws` delivers a Buffer with its default `nodebuffer` type
    },
    onLost: (handler) => void framed.once('close', handler),
    onDraining,
    close: (code, reason) => framed.close(code, reason),
  }
}

/** Encodes the header of an unmasked text frame (RFC 6455 §5.2). */
function frameHead(message: ByteParts): Uint8Array {
  const length = message.reduce(
    (sum, part) => sum + (typeof part === 'string' ? Buffer.byteLength(part) : part.length),
    0,
  )
  const head = new Uint8Array(length < 126 ? 2 : length < 65_536 ? 4 : 10)
  head[0] = 0x81
  head[1] = length < 126 ? length : length < 65_536 ? 126 : 127
  for (let at = head.length - 1, left = length; at > 1; at--, left >>>= 8) head[at] = left
  return head
}

/**
 * Adapts the socket to a Duplex for `ws`. Writes complete immediately: the HTTP server counts unread bytes,
 * and closes a connection that has too many.
 */
function streamOver(socket: UpgradedSocket, throttle: ReadThrottle): Duplex {
  let begun = false
  return new Duplex({
    read: () => throttle.resume(),
    write(bytes: Uint8Array, _encoding, done) {
      // The first write of `ws` is the 101 response head, which the client has already received.
      if (begun) socket.write([bytes])
      begun = true
      done()
    },
    writev(chunks, done) {
      socket.write(chunks.map(({ chunk }) => chunk as Uint8Array))
      done()
    },
    final(done) {
      socket.end()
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
