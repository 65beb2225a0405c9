/** The Connection implementation: length-prefixed messages over one TCP, Unix or TLS socket. */
import type { Socket } from 'node:net'
import { Fault } from '#base/lib/fault.ts'
import { type Connection, guardHandler, MESSAGE_BYTES_MAX, messageTooLong } from '#base/io/net/transport.ts'
import { identityHeaders, type PortKind, PORTS } from '#base/io/net/ports.ts'
import { lastResponse } from './last-response.ts'
import { MessageOutbox } from './message-outbox.ts'
import { MessageStream } from './message-stream.ts'

const NOTHING = new Uint8Array()
/** How long a closing connection waits for the peer to read the remaining data. */
export const CLOSE_TIMEOUT_MS = 5_000
/** How long a stopping server waits for a peer to read the remaining data. A process has 8 s to stop. */
const LINGER_MS = 3_000
/** The silence after which it gives up on that peer. One that is alive sends a heartbeat sooner. */
const LINGER_SILENCE_MS = 1_000
/**
 * The first two bytes of a TLS alert or handshake record, read as a little-endian number: its type and major
 * version.
 */
const TLS_RECORDS: readonly number[] = [0x0315, 0x0316]
const HTTP_METHOD = /^(GET |POST|HEAD|PUT |OPTI|DELE|PATC)$/

/** Wraps a socket that a server has accepted. */
export function wrapAccepted(socket: Socket, kind?: PortKind): Connection {
  const peer = peerOf(socket)
  const stream = new MessageStream()

  const onData = (bytes: Buffer): void => {
    const oversizedLength = stream.push(bytes)
    if (oversizedLength === undefined || !HTTP_METHOD.test(textOf(oversizedLength))) {
      rejectOversized(oversizedLength, { stream, socket, peer })
      return
    }

    // The supposed length is the start of an HTTP request. Respond in HTTP, so that the caller sees its mistake.
    socket.off('data', onData)
    socket.end(notHttpResponse(kind), () => socket.destroy(httpCallerFault(peer)))
  }

  socket.on('data', onData)
  return createConnection(socket, peer, stream)
}

/**
 * Returns the response to an HTTP request that arrives at an internal port, which expects length-prefixed
 * messages.
 */
export function notHttpResponse(kind: PortKind | undefined): string {
  const body = `This is ${kind === undefined ? 'an internal port' : PORTS[kind].name} of Drover, not an HTTP port.\n`
  return lastResponse(400, identityHeaders({ kind }), body)
}

/**
 * Creates the Fault net/http-caller, which ends a connection that has sent an HTTP request to an internal
 * port.
 */
export function httpCallerFault(peer: string): Fault {
  return new Fault('net/http-caller', `${peer} sent an HTTP request to a port that does not serve HTTP`, {
    peer,
  })
}

/** Returns the four bytes that were read as a message length. */
function textOf(length: number): string {
  return String.fromCharCode(length & 0xff, (length >>> 8) & 0xff, (length >>> 16) & 0xff, length >>> 24)
}

export function peerOf(socket: Socket): string {
  return `${socket.remoteAddress ?? 'local'}:${socket.remotePort ?? ''}`
}

/**
 * Destroys the socket if the peer announced an oversized message.
 *
 * @param length the announced length, or undefined if all messages were within the limit
 * @returns true if reading may continue
 */
export function rejectOversized(
  length: number | undefined,
  from: { readonly stream: MessageStream; readonly socket: Socket; readonly peer: string },
): boolean {
  if (length !== undefined) from.socket.destroy(lengthFault(length, from.peer, from.stream.bytesMax))
  return length === undefined
}

/** Returns the Fault for an oversized message length, which is often the first four bytes of HTTP or TLS instead. */
function lengthFault(length: number, peer: string, bytesMax: number): Fault {
  if (textOf(length) === 'HTTP') return new Fault('net/http-server', `${peer} is an HTTP port`, { peer })
  if (!TLS_RECORDS.includes(length & 0xffff)) return messageTooLong(peer, length, bytesMax)
  const message = `${peer} uses TLS, but this process does not: set --tls-cert, --tls-key and --tls-ca on all processes of the cluster, or on none`
  return new Fault('handshake/tls', message, { peer })
}

/** Creates a Connection that writes to `socket`, and delivers the messages of `stream`. The caller feeds the stream. */
export function createConnection(socket: Socket, peer: string, stream: MessageStream): Connection {
  let lost: ((cause: unknown) => void) | undefined
  let cause: unknown
  let isLost = false
  let isLingering = false
  let closed: Promise<void> | undefined
  const outbox = new MessageOutbox(socket)

  const flush = (): void => {
    // Write nothing after `end`, because that would destroy the socket and all that is still queued.
    if (!isLost && !socket.writableEnded) outbox.flush()
  }

  const lose = (): void => {
    if (isLost) return
    isLost = true
    lost?.(cause)
  }

  /**
   * Ends the sending side, and discards input until the peer closes too. Input for a closed socket would reset
   * the connection, which drops what the operating system has not delivered yet.
   */
  const linger = (): void => {
    flush()
    isLingering = true
    queueMicrotask(lose)
    stream.deliverTo(() => {}, 'borrowed', stream.bytesMax)
    socket.resume().end()

    const timer = setTimeout(() => socket.destroy(), LINGER_MS)
    socket.setTimeout(LINGER_SILENCE_MS, () => socket.destroy())
    socket.once('close', () => clearTimeout(timer))
  }

  const drain = (): Promise<void> => {
    flush()
    if (socket.closed || socket.writableLength === 0) return Promise.resolve()

    // After `end`, wait for the close instead, because a write would destroy the socket and all that is still
    // queued.
    if (socket.writableEnded) {
      closed ??= new Promise((resolve) => socket.once('close', () => resolve()))
      return closed
    }

    // Wait for an empty write. The socket calls back in the order of writes, and also when it is destroyed.
    return new Promise((resolve) => socket.write(NOTHING, () => resolve()))
  }

  // Write the replies to the messages of one read together, without waiting for the next event loop
  // iteration.
  stream.onDelivered = flush
  socket.on('error', (error) => {
    cause = error
  })
  socket.on('close', lose)

  // Read nothing until the handlers are set, so that no message is lost between accept and `onMessage`.
  socket.pause()

  return {
    peer,
    send(...parts) {
      if (isLost || socket.writableEnded) return
      if (outbox.isEmpty && !stream.isDelivering) setImmediate(flush)
      outbox.put(parts)
    },
    flush,
    queuedBytes: () => outbox.bytes + socket.writableLength,
    receivedBytes: () => stream.receivedBytes,
    // During a read, wait for its end, so that its replies are still written together.
    drained: () => (stream.isDelivering ? Promise.resolve().then(drain) : drain()),
    onMessage(handler, bytes, bytesMax = MESSAGE_BYTES_MAX) {
      if (isLingering) return
      const guarded = guardHandler(handler, (fault) => socket.destroy(fault))
      stream.deliverTo(guarded, bytes, bytesMax)
      socket.resume()
    },
    onLost(next) {
      lost = next
      if (isLost) queueMicrotask(() => next(cause))
    },
    close(how) {
      if (isLost || isLingering) return
      if (how === 'linger') return linger()
      if (how === 'dropQueued') {
        socket.destroy()
        return
      }

      flush()
      socket.end()
      socket.destroySoon() // waits for all writes, which never finish if the peer has stalled
      const timer = setTimeout(() => socket.destroy(), CLOSE_TIMEOUT_MS)
      socket.once('close', () => clearTimeout(timer))
    },
  }
}
