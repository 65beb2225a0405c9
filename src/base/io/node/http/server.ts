/**
 * The HttpServer. node:http and node:http2 parse and frame the messages, while the listener keeps the sockets, so that
 * the same limits hold for every protocol (decision 104). Twice a second, a *sweep* over all connections
 * enforces their deadlines, so none needs a timer.
 */
import { constants } from 'node:crypto'
import { createServer, type Socket } from 'node:net'
import { createSecureContext, type SecureContext, TLSSocket } from 'node:tls'
import { FIXED_BUDGET } from '#base/io/memory-budget.ts'
import { identityHeaders } from '#base/io/net/ports.ts'
import type { HttpListener, HttpServer, ServerCertificate } from '#base/io/net/http.ts'
import { BufferedBytes } from './connection/buffered-bytes.ts'
import type { ConnectionHost } from './connection/host.ts'
import { HttpConnection } from './connection/connection.ts'
import { Connections } from './connection/connections.ts'
import { Turn } from './connection/turn.ts'
import { createParserServer } from './http1/parser.ts'
import { type HttpLimits, limitValues } from './limits.ts'
import { SilentCallers } from './silent-callers.ts'
import { createSweeper } from '#base/io/node/clock/sweeper.ts'
import { type ListenAddress, listenAt } from './listening.ts'
import { everyTick } from '#base/io/node/clock/clock.ts'

const SWEEP_MS = 500
/**
 * A connection reads and discards input after it has rejected a request, within a budget that all connections
 * share (`droppedBytesMax`). The budget is refilled over this many sweeps: 60 × 500 ms = 30 s.
 */
const REFILL_SWEEPS = 60
/** The bytes that a paused socket buffers before it stops reading. */
const BUFFERED_BYTES_MAX = 16_384
/**
 * The protocols offered in the TLS handshake (ALPN). Whichever the caller picks, its first bytes select the
 * protocol.
 */
const PROTOCOLS = ['h2', 'http/1.1', 'http/1.0']

/** Supplies the connections that another thread has accepted at an address. Returns the port. */
export type ConnectionSource = (address: ListenAddress, take: (socket: Socket) => void) => number

/**
 * Creates an HttpServer.
 *
 * @param limits overrides of the default limits
 * @param source replaces the server's own listening socket
 */
export function createHttpServer(limits: Partial<HttpLimits> = {}, source?: ConnectionSource): HttpServer {
  const all = { ...limitValues(), ...limits }
  return {
    async listen(options, handler) {
      const { host, port, kind, certificate } = options
      const connections = new Connections(all.connectionsMax)
      const newConnections = new Connections(all.newConnectionsMax)
      const sharedState = createHost(options, { handler, limits: all, connections: connections.all })

      // Accept connections, and track each one until it closes. `newConnections` has those that have not sent
      // a request yet, and `blockList` throttles the callers that open many of them.
      const blockList = new SilentCallers(connections, newConnections, all)
      const socketOptions = {
        noDelay: true,
        allowHalfOpen: true,
        highWaterMark: BUFFERED_BYTES_MAX,
        blockList,
      }
      let context = certificate && contextOf(certificate)
      let open = 0
      const emptied = Promise.withResolvers<void>()
      const server = createServer(socketOptions, (plain) => {
        open++
        const socket = context ? wrapInTls(plain, context) : plain
        const connection: HttpConnection = new HttpConnection(socket, sharedState, () => {
          blockList.onFirstRequest(connection.remote)
          newConnections.delete(connection)
        })
        socket.on('close', () => {
          newConnections.delete(connection)
          connections.delete(connection)
          open--
          if (open === 0 && sharedState.draining) emptied.resolve()
        })
        newConnections.add(connection)
        connections.add(connection)
      })
      // Allow one more than the limit, because the listener accepts a new connection and then chooses one to
      // evict.
      server.maxConnections = all.connectionsMax + 1

      // Listen on the port, or adopt the sockets that `source` supplies.
      const address = { host, port, kind }
      const adopt = (socket: Socket): void => {
        const { remoteAddress } = socket
        if (sharedState.draining || remoteAddress === undefined || blockList.check(remoteAddress)) {
          socket.destroy()
          return
        }
        socket.allowHalfOpen = socketOptions.allowHalfOpen
        server.emit('connection', socket)
      }
      const bound = source?.(address, adopt) ?? (await listenAt(server, address))

      // At each sweep, advance the cached time, refill the budget for discarded input, and enforce the
      // deadlines and the limits on memory.
      const sweepAll = createSweeper(connections.all, (connection) => connection.sweep())
      const sweep = everyTick(SWEEP_MS, () => {
        sharedState.nowMs = performance.now()
        sharedState.droppableBytes = Math.min(
          all.droppedBytesMax,
          Math.max(0, sharedState.droppableBytes) + all.droppedBytesMax / REFILL_SWEEPS,
        )
        blockList.sweep(sharedState.nowMs)
        sweepAll()
        sharedState.sweep()
      })

      const listener: HttpListener = {
        host,
        port: bound,
        renew(renewed) {
          context &&= contextOf(renewed)
        },
        async close({ graceMs, idleGraceMs = 0 }) {
          // Stop accepting connections, and announce the shutdown on the open ones.
          const closed = source === undefined ? Promise.withResolvers<void>() : emptied
          if (source === undefined) server.close(() => closed.resolve())
          else if (open === 0) closed.resolve()
          sharedState.draining = true
          for (const connection of connections.all) connection.drain()

          // End idle connections after their grace period, and cut all that remain after `graceMs`.
          const endIdle = (): void => {
            sharedState.endsIdle = true
            for (const connection of connections.all) if (connection.idle) connection.end()
          }
          const idle = setTimeout(endIdle, Math.min(idleGraceMs, graceMs))
          if (idleGraceMs === 0) endIdle()
          const cut = setTimeout(() => {
            for (const connection of connections.all) connection.cut()
          }, graceMs)

          await closed.promise
          clearTimeout(idle)
          clearTimeout(cut)
          sweep.cancel()
        },
      }
      return listener
    },
  }
}

/** Creates the state that a listener's connections share. Its `sweep` enforces the limits on their memory. */
function createHost(
  {
    kind,
    link,
    bodyBytesMax,
    gate,
    budget = FIXED_BUDGET,
    cors,
    onBroken,
  }: Parameters<HttpServer['listen']>[0],
  {
    handler,
    limits,
    connections,
  }: {
    readonly handler: ConnectionHost['handler']
    readonly limits: HttpLimits
    readonly connections: Iterable<HttpConnection>
  },
): ConnectionHost & { sweep(): void } {
  const held = new BufferedBytes('heldBytes', limits.heldBytesMax, { connections, budget })
  const unread = new BufferedBytes('unreadBytes', limits.unreadBytesMax, { connections, budget })

  return {
    handler,
    gate,
    cors: cors ?? ((headers) => headers),
    limits: { ...limits, bodyBytesMax },
    identityHeaders: identityHeaders({ kind, link }),
    parserServer: createParserServer(limits),
    turn: new Turn(),
    nowMs: performance.now(),
    draining: false,
    endsIdle: false,
    droppableBytes: limits.droppedBytesMax,
    // A listener whose gate does not watch the memory always applies the lower limits.
    isLowOnMemory: (wantedBytes) => gate?.isLowOnMemory?.(wantedBytes) ?? true,
    onBroken: onBroken ?? (() => {}),
    onHeld: (changeBytes) => held.add(changeBytes),
    onUnread: (changeBytes) => unread.add(changeBytes),
    sweep() {
      if (unread.bytes > limits.stalledBytesMax && this.isLowOnMemory(0)) dropStalled(connections, this)
      unread.sweep()
      held.sweep()
    },
  }
}

/**
 * Wraps an accepted socket in TLS. Unlike with `tls.createServer`, the socket is tracked during its
 * handshake, so it counts towards its caller's connections, and has the same timeout as a request's headers.
 */
function wrapInTls(socket: Socket, secureContext: SecureContext): TLSSocket {
  const options = {
    isServer: true,
    secureContext,
    highWaterMark: BUFFERED_BYTES_MAX,
    ALPNProtocols: PROTOCOLS,
  }
  return new TLSSocket(socket, options)
}

function contextOf({ cert, key, ticketKeys }: ServerCertificate): SecureContext {
  return createSecureContext({
    cert,
    key,
    ticketKeys: ticketKeys && Buffer.from(ticketKeys),
    // These are the suites of TLS 1.2. All those of TLS 1.3 have forward secrecy and AEAD.
    ciphers: 'ECDHE+AESGCM:ECDHE+CHACHA20',
    honorCipherOrder: true,
    minVersion: 'TLSv1.2',
    secureOptions: constants.SSL_OP_NO_RENEGOTIATION,
  })
}

/**
 * Drops the unread responses of callers that have read nothing for `stalledTimeMinMs`. It starts with the
 * largest, and stops when the rest are within `stalledBytesMax`.
 */
function dropStalled(connections: Iterable<HttpConnection>, { nowMs, limits }: ConnectionHost): void {
  const stalled = [...connections]
    .filter(({ progressMs }) => nowMs - progressMs > limits.stalledTimeMinMs)
    .sort((a, b) => a.unreadBytes - b.unreadBytes)

  let bytes = 0
  for (const connection of stalled) {
    bytes += connection.unreadBytes
    if (bytes > limits.stalledBytesMax) connection.drop('unreadBytes')
  }
}
