/**
 * The Transport implementation on TCP and Unix sockets. With a TLS identity, TCP connections use mutual TLS
 * (`tls.ts`).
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

/** Returns true if it has passed the socket to another thread or process, which serves it from then on. */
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
      const sockets = new Set<net.Socket>()
      const awaitPreamble = createPreambleReader((arrival) => {
        if (divert?.(arrival) !== true) onConnection(accept(arrival, identityAt(address, identity), kind))
      })
      const server = net.createServer({ noDelay: true }, (socket) => {
        sockets.add(socket)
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
          // The callback of `close` would also wait for the worker processes that got a socket, even dead ones.
          server.close()
          const closed = [...sockets].map(
            (socket) => new Promise((done) => socket.once('close', done).destroy()),
          )
          await Promise.all(closed)
        },
      } satisfies Listener
    },
    connect: (address, options) =>
      connect(address, options, { identity: identityAt(address, identity), resolve: resolver }),
  }
}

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
  const stream = new MessageStream()
  const connectOptions = {
    ...endpoint,
    ...lookupOptions(async () => addresses),
    autoSelectFamilyAttemptTimeout: Math.ceil(timeoutMs / 2),
    // Otherwise Node would allocate 64 KB for each read.
    onread: {
      buffer: () => stream.freeSpace(),
      callback: (count: number) => rejectOversized(stream.commit(count), { stream, socket, peer: address }),
    },
  }
  const secured = identity === undefined ? undefined : connectTls(connectOptions, identity)
  const socket: net.Socket = secured ?? net.connect(connectOptions)
  sendPreamble(socket, { service, thread })
  socket.on('error', () => {}) // writing the preamble may fail before the connection has its listeners
  socket.setNoDelay(true)
  let cancelTimeout = destroyAfter(socket, (timeoutMs * (1 + Math.max(1, addresses.length))) / 2, (ms) =>
    unreachable(address, `no response within ${ms} ms`),
  )
  let isReached = false
  socket.once('connect', () => {
    isReached = true
    cancelTimeout()
    // TLS needs two more round trips, and the CPU of both processes.
    if (secured !== undefined)
      cancelTimeout = destroyAfter(socket, 4 * timeoutMs, (ms) => tlsTimeoutFault(address, ms))
  })
  const abort = (): void => void socket.destroy(unreachable(address, signal.reason))
  signal.addEventListener('abort', abort)
  try {
    await once(socket, secured === undefined ? 'connect' : 'secureConnect').catch((cause: unknown) => {
      throw cause instanceof Fault ? cause : (isReached ? tlsConnectFault : unreachable)(address, cause)
    })
    if (socket.destroyed) throw unreachable(address, socket.errored)
    const connection = createConnection(socket, address, stream)
    // A Unix socket has neither address.
    const isSameHost = socket.remoteAddress === socket.localAddress || isLocal(`${socket.remoteAddress}:0`)
    if (secured !== undefined) await verifyServer(connection, secured)
    return { ...connection, isSameHost }
  } finally {
    cancelTimeout()
    signal.removeEventListener('abort', abort)
  }
}

/**
 * Destroys the socket after a delay, and returns a function that cancels this. Sockets are polled once more first,
 * because timers fire before that after a pause of this process.
 */
function destroyAfter(socket: net.Socket, delayMs: number, faultOf: (delayMs: number) => Fault): () => void {
  let immediate: NodeJS.Immediate | undefined
  const timer = setTimeout(() => (immediate = setImmediate(() => socket.destroy(faultOf(delayMs)))), delayMs)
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
  const sockets = new Set<net.Socket>()
  const readBuffer = Buffer.allocUnsafeSlow(READ_BYTES)
  let serve: SocketReceiver['receive'] | undefined
  return {
    async listen(address, onConnection, kind) {
      serve = (given, head) => {
        const tls = identityAt(address, identity)
        const socket = openSocket(given, tls === undefined ? readBuffer : undefined)
        sockets.add(socket)
        socket.on('close', () => sockets.delete(socket))
        onConnection(accept({ socket, head }, tls, kind))
      }
      const stopListening = async (): Promise<void> => void (serve = undefined)
      return {
        address,
        stopListening,
        close() {
          for (const socket of sockets) socket.destroy()
          return stopListening()
        },
      }
    },
    receive(socket, head) {
      if (serve === undefined) openSocket(socket).destroy()
      else serve(socket, head)
    },
  }
}

/**
 * Creates the socket for a descriptor. Node allocates a buffer for each read, unless the socket was created with one.
 *
 * @param buffer shared by sockets whose `data` listeners keep nothing, because the next read overwrites it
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

function identityAt(address: string, identity: TlsSource | undefined): TlsIdentity | undefined {
  if (address.startsWith('unix:')) return undefined
  return typeof identity === 'function' ? identity() : identity
}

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

function listeningAt(server: net.Server, address: string): string {
  const at = server.address()
  return typeof at === 'object' && at !== null
    ? `${address.slice(0, address.lastIndexOf(':'))}:${at.port}`
    : address
}

/** Removes the socket file of a dead process, recognized by a refused connection. */
async function removeStaleSocket(address: string): Promise<void> {
  if (!address.startsWith('unix:')) return
  const path = address.slice(5)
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
  // Only a socket is ever removed. Any other file stays, and listening reports that it is in the way.
  if (found === 'stale' && lstatSync(path).isSocket()) unlinkSync(path)
}
