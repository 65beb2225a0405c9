/**
 * The preamble: the first bytes of a connection between Drover's processes (docs/internals/handshake.md).
 * Several services and threads can share one port, so the preamble names the service, such as `head-switch`,
 * and the number of the thread that the caller wants.
 *
 * It is sent in plain text before TLS, because a socket can move to another thread or process only while it
 * has no TLS state. It is a routing hint and grants nothing: Drover's own handshake follows, and names the
 * service again.
 *
 *     00 'D' 'R' 'V' ‖ thread (2 bytes, big-endian) ‖ length of the service (1 byte) ‖ service
 */
import type { Socket } from 'node:net'

/** The first bytes of a preamble. No message length, TLS record or HTTP request begins with them. */
const MAGIC = Buffer.from('\0DRV', 'latin1')
const HEADER_BYTES = MAGIC.length + 3

export interface Destination {
  /** The service that the caller wants. Empty if it named none. */
  readonly service: string
  readonly thread: number
}

/** An accepted socket after its preamble. The socket is paused, and `head` is what was read beyond the preamble. */
export interface Arrival extends Destination {
  readonly socket: Socket
  readonly head: Uint8Array
}

/** Writes the preamble, which must be a socket's first write. */
export function sendPreamble(socket: Socket, { service, thread }: Destination): void {
  const bytes = Buffer.concat([
    MAGIC,
    Buffer.of(thread >>> 8, thread & 0xff, service.length),
    Buffer.from(service),
  ])

  socket.write(bytes)
}

/**
 * Reads the preamble of an accepted socket. If the socket begins with other bytes, its Arrival has no service
 * and all those bytes in `head`, so that the protocol that reads them next can explain the mistake.
 */
export function readPreamble(socket: Socket, onArrival: (arrival: Arrival) => void): void {
  let bytes = Buffer.alloc(0)
  const onData = (chunk: Buffer): void => {
    bytes = Buffer.concat([bytes, chunk])
    const parsed = parsePreamble(bytes)
    if (parsed === undefined) return
    socket.off('data', onData).pause()
    onArrival({ ...parsed, socket })
  }
  socket.on('data', onData)
}

/** Parses the first bytes of a socket. Returns undefined while the preamble is incomplete. */
function parsePreamble(bytes: Buffer): Omit<Arrival, 'socket'> | undefined {
  const start = bytes.subarray(0, MAGIC.length)
  if (!start.equals(MAGIC.subarray(0, start.length))) return { service: '', thread: 0, head: bytes }

  const end = HEADER_BYTES + (bytes[HEADER_BYTES - 1] ?? 0)
  if (bytes.length < end) return undefined
  return {
    service: bytes.toString('latin1', HEADER_BYTES, end),
    thread: bytes.readUInt16BE(MAGIC.length),
    // Copy the bytes, because posting a view of Node's buffer pool to another thread would copy the whole
    // pool.
    head: new Uint8Array(bytes.subarray(end)),
  }
}

/** The parts of a socket's libuv handle that Node offers no public API for. */
interface Handle {
  readonly fd: number
  readStop(): void
}

/** Returns the libuv handle of an open socket. */
export function handleOf(socket: Socket): Handle {
  return (socket as unknown as { readonly _handle: Handle })._handle
}
