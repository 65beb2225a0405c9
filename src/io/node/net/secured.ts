/**
 * TLS between the processes of a cluster. Both ends show a certificate that the cluster's own CA signed. The CA
 * signs for no other purpose, so the signature alone proves membership, and host names are not compared.
 *
 * Node closes the connection of a refused certificate without a reason, and in TLS 1.3 the caller's handshake is
 * over by then. So each end judges the other's certificate itself, and sends one message, its *word*: empty, or the
 * code of its refusal. The host's word comes first. No other message of the host can then arrive before the caller
 * has set its handlers.
 */
import type { Socket } from 'node:net'
import tls from 'node:tls'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Connection } from '#io/net/transport.ts'
import { accepted, peerOf } from './connection.ts'
import { createEarlyConnection } from './early-connection.ts'

/** All in PEM. */
export interface TlsIdentity {
  readonly cert: string
  readonly key: string
  /** Of the cluster. */
  readonly ca: string
}

/** Time for an incoming connection to complete its TLS handshake. */
export const TLS_HANDSHAKE_TIMEOUT_MS = 4_000
const WORD_BYTES_MAX = 100
const TAKEN = new Uint8Array()
/** Node refuses no certificate: `hearWord` does, and tells the other end why. */
const TERMS = { minVersion: 'TLSv1.3', rejectUnauthorized: false } as const
/** `protocol_version` (RFC 8446 §6.2). A caller without TLS learns from it what is wrong. */
const ALERT = Uint8Array.of(0x15, 3, 3, 0, 2, 2, 70)
const PLAIN: readonly unknown[] = ['ERR_SSL_WRONG_VERSION_NUMBER', 'ERR_SSL_HTTP_REQUEST']

const REASONS: ReadonlyMap<string, string> = new Map([
  ['CERT_HAS_EXPIRED', 'it has expired'],
  ['CERT_NOT_YET_VALID', 'it is not valid yet (compare the clocks)'],
  ['INVALID_PURPOSE', 'its extended key usage must allow both serverAuth and clientAuth'],
])

/** The caller's socket, before its handshake. */
export function callSecured(place: tls.ConnectionOptions, identity: TlsIdentity): tls.TLSSocket {
  return tls.connect({ ...place, ...identity, ...TERMS, checkServerIdentity: () => undefined })
}

/** Resolves when both ends have taken each other's certificate. @throws Fault door/tls, net/unreachable */
export function takeHost(connection: Connection, socket: tls.TLSSocket): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const taken = (): void => {
    connection.send(TAKEN)
    resolve()
  }
  const lost = (cause: unknown): void =>
    reject(cause instanceof Fault ? cause : failedCall(connection.peer, cause ?? 'the connection was closed'))
  hearWord(connection, socket, { taken, lost })
  return promise
}

/** A connection to a caller. It is there before the handshake, so that it counts as a stranger at the door. */
export function acceptSecured(wire: Socket, identity: TlsIdentity): Connection {
  const peer = peerOf(wire)
  const { connection: early, lose, become } = createEarlyConnection(wire, peer)
  const timer = setTimeout(() => {
    lose(noTls(peer, `no handshake within ${TLS_HANDSHAKE_TIMEOUT_MS} ms`))
    wire.destroy()
  }, TLS_HANDSHAKE_TIMEOUT_MS)
  wire.once('close', () => clearTimeout(timer))
  wire.on('error', () => {}) // of the alert below; the TLS server tells of all others
  // A server for each connection, because Node does not tell to which connection a failed handshake belongs.
  const server = tls.createServer({ ...identity, ...TERMS, requestCert: true }, (socket) => {
    const connection = accepted(socket)
    const taken = (): void => {
      clearTimeout(timer)
      become(connection)
    }
    hearWord(connection, socket, { taken, lost: lose })
    if (socket.authorized) connection.send(TAKEN)
  })
  server.once('tlsClientError', (cause: NodeJS.ErrnoException) => {
    if (!PLAIN.includes(cause.code)) return lose(noTls(peer, cause))
    wire.write(ALERT)
    lose(tlsFault(peer, `${peer} calls without TLS: give that process --tls-cert, --tls-key and --tls-ca`))
  })
  server.emit('connection', wire)
  return early
}

interface Verdict {
  /** Both ends take each other's certificate. Messages that follow go to the handler that is set here. */
  readonly taken: () => void
  readonly lost: (cause: unknown) => void
}

/** Refuses the other end, or waits for its word. */
function hearWord(connection: Connection, socket: tls.TLSSocket, { taken, lost }: Verdict): void {
  const { peer } = connection
  connection.onLost(lost)
  // Node would first write what is queued, and with TLS it may wait for that forever after a reset.
  socket.once('end', () => socket.destroy())
  if (!socket.authorized) {
    // Node gives the code, and declares an Error.
    const code = String(socket.authorizationError)
    lost(tlsFault(peer, `the certificate of ${peer} is refused: ${reasonOf(code)}. Replace --tls-cert there`))
    connection.onMessage(() => {}, undefined, WORD_BYTES_MAX)
    connection.send(Buffer.from(code))
    return connection.close()
  }
  const take = (word: Uint8Array): void => {
    if (word.length === 0) return taken()
    const reason = reasonOf(Buffer.from(word).toString())
    throw tlsFault(
      peer,
      `${peer} refuses the certificate of this process: ${reason}. Replace --tls-cert here`,
    )
  }
  connection.onMessage(take, undefined, WORD_BYTES_MAX)
}

function reasonOf(code: string): string {
  return REASONS.get(code) ?? 'the CA of the cluster (--tls-ca) has not signed it'
}

/**
 * The caller's handshake failed before a certificate was judged. A frozen, dying or full host causes a timeout, a
 * reset or a close, so the caller may try again. A host without TLS closes too, so the message keeps its hint.
 */
export function failedCall(address: string, cause: unknown): Fault {
  const fault = noTls(address, cause)
  if (protocolErrorOf(cause) !== undefined) return fault
  return new Fault('net/unreachable', fault.message, { address }, { cause })
}

function protocolErrorOf(cause: unknown): string | undefined {
  const { code } = cause as { readonly code?: unknown }
  return typeof code === 'string' && code.startsWith('ERR_SSL') ? code : undefined
}

function noTls(peer: string, cause: unknown): Fault {
  const why = protocolErrorOf(cause) ?? messageOf(cause)
  const message = `no TLS with ${peer}: ${why}. Do both ends have --tls-cert, --tls-key and --tls-ca?`
  return new Fault('door/tls', message, { peer }, { cause })
}

function tlsFault(peer: string, message: string): Fault {
  return new Fault('door/tls', message, { peer })
}
