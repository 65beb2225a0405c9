/**
 * The Transport implementation on TCP and Unix sockets. With a TLS identity, TCP connections use mutual TLS
 * (`tls.ts`).
 *
 * Every connection begins with a *preamble*: a few bytes of plain text that name the service and the thread
 * that the caller wants. A listener reads it first, and may then *divert* the socket to another thread or
 * process.
 */
import { once } from 'node:events'
import { lstatSync, unlinkSync } from 'node:fs'
import net from 'node:net'
import { orAborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import {
  type Connection,
  type ConnectOptions,
  isLocal,
  type Listener,
  splitThread,
  type Transport,
} from '#base/io/net/transport.ts'
import { networkReason } from '#base/lib/network-error.ts'
import { flagsOf, type PortKind } from '#base/io/net/ports.ts'
import { wrapAccepted, createConnection, rejectOversized } from './connection.ts'
import { MessageStream } from './message-stream.ts'
import {
  acceptTls,
  connectTls,
  tlsConnectFault,
  tlsTimeoutFault,
  verifyServer,
  type TlsIdentity,
  type TlsSource,
} from './tls.ts'
import { type Arrival, readPreamble, sendPreamble } from './preamble.ts'
import { createResolver, lookupOptions, type Resolve } from './resolver.ts'
import { listenFault } from './listen-fault.ts'

/** A Unix socket counts as alive if probing it takes longer than this. */
const STALE_PROBE_MS = 500

/** Sockets per listener that have not sent their preamble yet; the oldest is closed on overflow. */
const SILENT_SOCKETS_MAX = 256
const PREAMBLE_TIMEOUT_MS = 5_000
/** The most that a socket of a `SocketReceiver` reads at once. */
const READ_BYTES = 256 * 1024

/**
 * Decides where an accepted socket is served. Returns true if it has passed the socket to another thread or
 * process.
 */
export type Divert = (arrival: Arrival) => boolean

/**
 * Creates a transport on real sockets.
 *
 * @param identity enables TLS on TCP connections; without it nothing is encrypted
 * @param divert sees each accepted socket before the listener does
 */
export function createTransport(
  identity?: TlsSource,
  resolver: Resolve = createResolver(),
  divert?: Divert,
): Transport {
  return {
    async listen(address, onConnection, kind) {
      const bindTo = parseSocketAddress(address, kind)
      await removeStaleSocket(address)

      const sockets: OpenSockets = new Map()
      const awaitPreamble = createPreambleReader((arrival) => {
        if (divert?.(arrival) === true) return
        const connection = accept(arrival, identityAt(address, identity), kind)
        if (sockets.has(arrival.socket)) sockets.set(arrival.socket, connection)
        onConnection(connection)
      })
      const server = net.createServer({ noDelay: true }, (socket) => {
        sockets.set(socket, undefined)
        socket.on('close', () => sockets.delete(socket))
        awaitPreamble(socket)
      })

      const { promise, resolve, reject } = Promise.withResolvers<void>()
      server.once('error', (error) => reject(listenFault(error, address, kind)))
      server.listen(bindTo, resolve)
      await promise

      return {
        address: listeningAt(server, address),
        async stopListening() {
          server.close() // releases the address immediately and unlinks a Unix socket
        },
        async close() {
          // Wait for the sockets and not for the callback of `close`, which would also wait for the worker
          // processes that got a socket, even dead ones.
          server.close()
          await closeAll(sockets)
        },
      } satisfies Listener
    },
    connect: (address, options) =>
      connect(address, options, { identity: identityAt(address, identity), resolve: resolver }),
  }
}

/** Opens a connection: resolves the host, connects, sends the preamble, and verifies the server if TLS is enabled. */
async function connect(
  address: string,
  { timeoutMs, service = '', signal = new AbortController().signal }: ConnectOptions,
  { identity, resolve }: { readonly identity: TlsIdentity | undefined; readonly resolve: Resolve },
): Promise<Connection> {
  const { address: port, thread } = splitThread(address)
  const endpoint = parseSocketAddress(port)
  const lookup = endpoint.host === undefined || net.isIP(endpoint.host) ? [] : resolve(endpoint.host)
  const addresses = await orAborted(Promise.resolve(lookup), signal).catch((cause: unknown) => {
    throw unreachable(address, cause)
  })
  if (addresses === undefined || signal.aborted) throw unreachable(address, signal.reason)

  // Open the socket. Without TLS, read into the stream's own buffer, because Node would otherwise allocate 64 KB for each read.
  const stream = new MessageStream()
  const onRead = (oversizedLength: number | undefined): boolean =>
    rejectOversized(oversizedLength, { stream, socket, peer: address })
  const onread = {
    buffer: () => stream.freeSpace(),
    callback: (count: number) => onRead(stream.commit(count)),
  }
  let socket = net.connect({
    ...endpoint,
    ...lookupOptions(async () => addresses),
    autoSelectFamilyAttemptTimeout: Math.ceil(timeoutMs / 2),
    noDelay: true,
    onread: identity === undefined ? onread : undefined,
  })
  socket.on('error', () => {}) // writing the preamble may fail before the connection has its listeners

  // Allow half of `timeoutMs` for each address, because Node moves on to the next one after that time. Add
  // one more half, so that the last address gets all of `timeoutMs`.
  const connectTimeoutMs = (timeoutMs * (1 + Math.max(1, addresses.length))) / 2
  let cancelTimeout = destroyAfter(socket, connectTimeoutMs, (ms) =>
    unreachable(address, `no response within ${ms} ms`),
  )
  const abort = (): void => void socket.destroy(unreachable(address, signal.reason))
  signal.addEventListener('abort', abort)

  try {
    await once(socket, 'connect').catch((cause: unknown) => {
      throw cause instanceof Fault ? cause : unreachable(address, cause)
    })
    cancelTimeout()
    sendPreamble(socket, { service, thread })

    // A Unix socket counts as the same host too, because both of its addresses are undefined.
    const isSameHost = socket.remoteAddress === socket.localAddress || isLocal(`${socket.remoteAddress}:0`)
    if (socket.destroyed) throw unreachable(address, socket.errored)
    if (identity === undefined) return { ...createConnection(socket, address, stream), isSameHost }

    // Give TLS a longer timeout of its own, because it needs two more round trips and the CPU of both processes.
    const secured = connectTls(socket, identity).on('error', () => {})
    socket = secured
    cancelTimeout = destroyAfter(secured, 4 * timeoutMs, (ms) => tlsTimeoutFault(address, ms))
    await once(secured, 'secureConnect').catch((cause: unknown) => {
      throw cause instanceof Fault ? cause : tlsConnectFault(address, cause)
    })
    if (secured.destroyed) throw unreachable(address, secured.errored)

    secured.on('data', (bytes: Buffer) => onRead(stream.push(bytes)))
    const connection = createConnection(secured, address, stream)
    await verifyServer(connection, secured)
    return { ...connection, isSameHost }
  } finally {
    cancelTimeout()
    signal.removeEventListener('abort', abort)
  }
}

/**
 * Destroys the socket after a delay, and returns a function that cancels this. It lets the event loop poll
 * the socket once more first, because after a pause of this process, timers fire before the poll.
 */
function destroyAfter(socket: net.Socket, delayMs: number, faultOf: (delayMs: number) => Fault): () => void {
  let immediate: NodeJS.Immediate | undefined
  const timer = setTimeout(() => {
    immediate = setImmediate(() => socket.destroy(faultOf(delayMs)))
  }, delayMs)
  return () => {
    clearTimeout(timer)
    clearImmediate(immediate)
  }
}

/** The listening half of a transport, for a thread or process to which another one diverts the sockets of its port. */
export interface SocketReceiver extends Pick<Transport, 'listen'> {
  /**
   * Serves a socket, or the descriptor of one, as if the listener had accepted it. `head` is what was read from it
   * after the preamble.
   */
  receive(socket: net.Socket | number, head: Uint8Array): void
}

/** Creates a receiver. Its `listen` binds nothing, and takes the address that the other thread or process has bound. */
export function createSocketReceiver(identity?: TlsSource): SocketReceiver {
  const sockets: OpenSockets = new Map()
  const readBuffer = Buffer.allocUnsafeSlow(READ_BYTES)
  let serve: SocketReceiver['receive'] | undefined

  return {
    async listen(address, onConnection, kind) {
      serve = (given, head) => {
        const tls = identityAt(address, identity)
        const socket = openSocket(given, tls === undefined ? readBuffer : undefined)
        const connection = accept({ socket, head }, tls, kind)
        sockets.set(socket, connection)
        socket.on('close', () => sockets.delete(socket))
        onConnection(connection)
      }

      const stopListening = async (): Promise<void> => {
        serve = undefined
      }
      return {
        address,
        stopListening,
        async close() {
          await stopListening()
          await closeAll(sockets)
        },
      }
    },
    receive(socket, head) {
      if (serve === undefined) openSocket(socket).destroy()
      else serve(socket, head)
    },
  }
}

/** The sockets of a listener, each with its connection once it has one. */
type OpenSockets = Map<net.Socket, Connection | undefined>

/** Closes a listener's sockets, and waits until their peers have read what was sent or have run out of time. */
async function closeAll(sockets: OpenSockets): Promise<void> {
  const closed = [...sockets.keys()].map((socket) => new Promise((done) => socket.once('close', done)))
  for (const [socket, connection] of sockets) {
    if (connection === undefined) socket.destroy()
    else connection.close('linger')
  }
  await Promise.all(closed)
}

/**
 * Creates the socket for a descriptor, or returns the given socket.
 *
 * @param buffer the buffer to read into, without which Node allocates one for each read. Sockets share it, so
 * their `data` listeners must not keep the bytes.
 */
function openSocket(given: net.Socket | number, buffer?: Buffer): net.Socket {
  if (typeof given !== 'number') return given

  const options = { fd: given, readable: true, writable: true }
  if (buffer === undefined) return new net.Socket(options)

  const callback = (count: number): boolean => {
    socket.emit('data', buffer.subarray(0, count))
    return true
  }
  const socket: net.Socket = new net.Socket({ ...options, onread: { buffer, callback } })
  return socket
}

/** Returns the current TLS credentials for an address, or undefined if it uses no TLS. Unix sockets never do. */
function identityAt(address: string, identity: TlsSource | undefined): TlsIdentity | undefined {
  if (address.startsWith('unix:')) return undefined
  return typeof identity === 'function' ? identity() : identity
}

/** Creates the Connection of an accepted socket whose preamble has been read. */
function accept(
  { socket, head }: Pick<Arrival, 'socket' | 'head'>,
  identity: TlsIdentity | undefined,
  kind: PortKind | undefined,
): Connection {
  if (head.length > 0) socket.unshift(head)
  return identity === undefined ? wrapAccepted(socket, kind) : acceptTls(socket, identity, kind)
}

/** Returns a function that waits for the preamble of an accepted socket, within the limits of one listener. */
function createPreambleReader(onArrival: (arrival: Arrival) => void): (socket: net.Socket) => void {
  const silent = new Set<net.Socket>()
  return (socket) => {
    const [oldest] = silent
    if (oldest !== undefined && silent.size >= SILENT_SOCKETS_MAX) {
      silent.delete(oldest)
      oldest.destroy()
    }

    const timer = setTimeout(() => socket.destroy(), PREAMBLE_TIMEOUT_MS)
    const forget = (): void => {
      clearTimeout(timer)
      silent.delete(socket)
    }

    silent.add(socket)
    socket.on('error', () => {}).once('close', forget) // `close` follows an error
    readPreamble(socket, (arrival) => {
      forget()
      onArrival(arrival)
    })
  }
}

function unreachable(address: string, cause: unknown): Fault {
  const message = `cannot connect to ${address}: ${networkReason(cause)}`
  return new Fault('net/unreachable', message, { address, stage: 'connect' }, { cause })
}

const HOST_PORT = /^(?:\[([\da-f:.]+)\]|([^\s\p{Cc}[\]]+)):(\d{1,5})$/iu

/**
 * Parses `HOST:PORT` or `unix:PATH` into Node's socket options. An IPv6 address is written in brackets, as in
 * a URL: `[::1]:80`.
 *
 * @param listener the kind of port that the address is for, so that the error can name its flag
 * @throws Fault net/bad-address
 */
export function parseSocketAddress(
  address: string,
  listener?: PortKind,
): net.ListenOptions & net.NetConnectOpts {
  const path = /^unix:([^\p{Cc}]+)$/u.exec(address)?.[1]
  if (path !== undefined) return { path }

  const [, ipv6, name, port] = HOST_PORT.exec(address) ?? []
  const host = ipv6 ?? name
  if (host !== undefined && Number(port) <= 65_535) return { host, port: Number(port) }

  const flag = listener === undefined ? '' : `${flagsOf(listener)} `
  throw new Fault('net/bad-address', `invalid ${flag}address "${address}": expected HOST:PORT or unix:PATH`, {
    address,
  })
}

/** Returns `address` with the port that the server has bound, which differs if port 0 was requested. */
function listeningAt(server: net.Server, address: string): string {
  const at = server.address()
  if (typeof at !== 'object' || at === null) return address
  return `${address.slice(0, address.lastIndexOf(':'))}:${at.port}`
}

/** Removes the socket file of a dead process, recognized by a refused connection. */
async function removeStaleSocket(address: string): Promise<void> {
  if (!address.startsWith('unix:')) return
  const path = address.slice('unix:'.length)

  const { promise, resolve } = Promise.withResolvers<'alive' | 'stale' | 'absent'>()
  const probe = net.connect({ path })
  probe.once('connect', () => resolve('alive'))
  probe.once('error', (error: NodeJS.ErrnoException) =>
    resolve(error.code === 'ECONNREFUSED' ? 'stale' : 'absent'),
  )
  const timer = setTimeout(() => resolve('alive'), STALE_PROBE_MS)

  const found = await promise
  clearTimeout(timer)
  probe.destroy()

  // Remove the file only if it is a socket. Any other file stays, and `listen` then reports that the path is
  // in use.
  if (found === 'stale' && lstatSync(path).isSocket()) unlinkSync(path)
}
