/**
 * Mutual TLS between the processes of a cluster. Both ends present a certificate signed by the cluster's own
 * CA. That CA signs nothing else, so the signature alone proves membership and host names are not checked.
 *
 * Node closes the connection on a rejected certificate without giving a reason, and in TLS 1.3 the client's
 * handshake has already completed by then. Each end therefore verifies the other's certificate itself and
 * sends the result in one message: empty to accept, or an error code to reject. The server sends its result
 * first, so no other server message can arrive before the client has set its handlers.
 */
import type { Socket } from 'node:net'
import tls from 'node:tls'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Connection } from '#base/io/net/transport.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import { httpCallerFault, notHttpResponse, peerOf, wrapAccepted } from './connection.ts'
import { createPendingConnection } from './pending-connection.ts'

/** A process's TLS credentials, all in PEM. */
export interface TlsIdentity {
  readonly cert: string
  readonly key: string
  /** The certificate of the cluster's CA. */
  readonly ca: string
}

/** Credentials, or a function that returns the current ones for each connection. */
export type TlsSource = TlsIdentity | (() => TlsIdentity)

/** Time for an incoming connection to complete its TLS handshake. */
export const TLS_HANDSHAKE_TIMEOUT_MS = 4_000
/** The size limit of the message with the result of a certificate's verification. */
const RESULT_BYTES_MAX = 100
const ACCEPTED = new Uint8Array()
/**
 * The options of both ends. Node rejects no certificate itself: `verifyPeer` does, and reports the reason to
 * the peer.
 */
const TLS_OPTIONS = { minVersion: 'TLSv1.3', rejectUnauthorized: false } as const
/** A `protocol_version` alert (RFC 8446 §6.2). It lets a client without TLS detect the mismatch. */
const ALERT = Uint8Array.of(0x15, 3, 3, 0, 2, 2, 70)

const REASONS: ReadonlyMap<string, string> = new Map([
  ['CERT_HAS_EXPIRED', 'it has expired'],
  ['CERT_NOT_YET_VALID', 'it is not valid yet (compare the clocks)'],
  ['INVALID_PURPOSE', 'its extended key usage must allow both serverAuth and clientAuth'],
])

/** Starts the client side of TLS on a connected socket. The handshake is still pending when this returns. */
export function connectTls(socket: Socket, identity: TlsIdentity): tls.TLSSocket {
  return tls.connect({ socket, ...identity, ...TLS_OPTIONS, checkServerIdentity: () => undefined })
}

/**
 * Completes the client side. Resolves when both ends have accepted each other's certificate.
 *
 * @throws Fault handshake/tls, net/unreachable, net/timeout
 */
export function verifyServer(connection: Connection, socket: tls.TLSSocket): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const onAccepted = (): void => {
    connection.send(ACCEPTED)
    resolve()
  }
  const lost = (cause: unknown): void =>
    reject(
      cause instanceof Fault ? cause : tlsConnectFault(connection.peer, cause ?? 'the connection was closed'),
    )
  verifyPeer(connection, socket, { onAccepted, lost })
  return promise
}

/**
 * Starts the server side of TLS on an accepted socket. The connection is returned before the handshake
 * completes, so that it counts towards the listener's limit of unauthenticated connections.
 */
export function acceptTls(rawSocket: Socket, identity: TlsIdentity, kind?: PortKind): Connection {
  const peer = peerOf(rawSocket)
  const { connection: early, fail, establish } = createPendingConnection(rawSocket, peer)

  const timer = setTimeout(() => {
    fail(tlsTimeoutFault(peer, TLS_HANDSHAKE_TIMEOUT_MS))
    rawSocket.destroy()
  }, TLS_HANDSHAKE_TIMEOUT_MS)
  rawSocket.once('close', () => clearTimeout(timer))
  rawSocket.on('error', () => {}) // from writing the alert below; the TLS server reports all others

  // Create one server per connection, because Node does not report which connection a failed handshake
  // belongs to.
  const server = tls.createServer({ ...identity, ...TLS_OPTIONS, requestCert: true }, (socket) => {
    const connection = wrapAccepted(socket)
    const onAccepted = (): void => {
      clearTimeout(timer)
      establish(connection)
    }
    verifyPeer(connection, socket, { onAccepted, lost: fail })
    if (socket.authorized) connection.send(ACCEPTED)
  })

  server.once('tlsClientError', (cause: NodeJS.ErrnoException) => {
    if (cause.code === 'ERR_SSL_HTTP_REQUEST') {
      rawSocket.write(notHttpResponse(kind))
      return fail(httpCallerFault(peer))
    }
    if (protocolErrorOf(cause) === undefined) return fail(cause) // the caller has hung up
    if (cause.code !== 'ERR_SSL_WRONG_VERSION_NUMBER') return fail(handshakeFault(peer, cause))

    // The peer does not use TLS. Send an alert, so that it can report the mismatch too.
    rawSocket.write(ALERT)
    fail(
      tlsFault(peer, `${peer} connected without TLS: set --tls-cert, --tls-key and --tls-ca on that process`),
    )
  })

  server.emit('connection', rawSocket)
  return early
}

interface VerificationHandlers {
  /**
   * Called when both ends have accepted each other's certificate. It must set the handler for further
   * messages.
   */
  readonly onAccepted: () => void
  readonly lost: (cause: unknown) => void
}

/** Rejects the peer's certificate if it is invalid, and otherwise waits for the peer to accept or reject ours. */
function verifyPeer(
  connection: Connection,
  socket: tls.TLSSocket,
  { onAccepted, lost }: VerificationHandlers,
): void {
  const { peer } = connection
  connection.onLost(lost)
  // Destroy the socket when the peer ends it. Node would first write what is queued, and with TLS it may wait
  // for that forever after a reset.
  socket.once('end', () => socket.destroy())

  if (!socket.authorized) {
    // Node's types declare an Error, but the value is the error code.
    const code = String(socket.authorizationError)
    lost(
      tlsFault(
        peer,
        `rejected the certificate of ${peer}: ${reasonOf(code)}. Replace --tls-cert on that process`,
      ),
    )
    connection.onMessage(() => {}, undefined, RESULT_BYTES_MAX)
    connection.send(Buffer.from(code))
    return connection.close()
  }

  const onResult = (result: Uint8Array): void => {
    if (result.length === 0) return onAccepted()
    const reason = reasonOf(Buffer.from(result).toString())
    throw tlsFault(
      peer,
      `${peer} rejected the certificate of this process: ${reason}. Replace --tls-cert on this process`,
    )
  }
  connection.onMessage(onResult, undefined, RESULT_BYTES_MAX)
}

function reasonOf(code: string): string {
  return REASONS.get(code) ?? 'the CA of the cluster (--tls-ca) has not signed it'
}

/**
 * Creates the Fault for a client handshake that failed before a certificate was verified. A reset or close
 * becomes the retryable net/unreachable, because a dying or overloaded server causes those. A server without
 * TLS also closes the connection, so the message still mentions the TLS flags.
 */
export function tlsConnectFault(address: string, cause: unknown): Fault {
  const fault = handshakeFault(address, cause)
  if (protocolErrorOf(cause) !== undefined) return fault
  return new Fault('net/unreachable', fault.message, { address }, { cause })
}

/**
 * Creates the Fault for a peer that stops responding in the TLS handshake. It mentions no TLS flag, because
 * none can cause this.
 */
export function tlsTimeoutFault(peer: string, timeoutMs: number): Fault {
  const message = `connected with ${peer}, but the TLS handshake timed out after ${timeoutMs} ms: that process is stalled, or packets are being lost`
  return new Fault('net/timeout', message, { peer })
}

/** Returns the error's code if it is an error of the TLS protocol, and otherwise undefined. */
function protocolErrorOf(cause: unknown): string | undefined {
  const { code } = cause as { readonly code?: unknown }
  return typeof code === 'string' && code.startsWith('ERR_SSL') ? code : undefined
}

function handshakeFault(peer: string, cause: unknown): Fault {
  const reason = protocolErrorOf(cause) ?? messageOf(cause)
  const message = `TLS handshake with ${peer} failed: ${reason}. Do both ends have --tls-cert, --tls-key and --tls-ca?`
  return new Fault('handshake/tls', message, { peer }, { cause })
}

function tlsFault(peer: string, message: string): Fault {
  return new Fault('handshake/tls', message, { peer })
}
