/**
 * The connection manager, which dials every connection between Drover's processes
 * (docs/internals/connections.md).
 *
 * After a few missed heartbeats, it resolves the peer's name and dials again. That second connection is a
 * *probe*, which distinguishes a paused peer from a dead connection:
 *
 * - The probe is accepted, but as silent as the connection: the peer's kernel runs and its process does not.
 *   The connection is kept, so that a stall delays its requests and does not fail them.
 * - The probe gets a response: a new connection works, and the old one is given up.
 * - The probe cannot connect: the peer is unreachable, and the connection is given up.
 */
import { anySignal, orAborted } from '#base/lib/abort.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Connection, Transport } from '#base/io/net/transport.ts'
import { afterGrace } from '#base/io/pauses.ts'
import { NONCE_BYTES } from './handshake-codec.ts'
import { createCallerHandshake, type ServerInfo, type ServiceRequest } from './handshake-machine.ts'
import {
  HANDSHAKE_BYTES_MAX,
  HANDSHAKE_TIMEOUT_MS,
  type HandshakeDeps,
  initiateHandshake,
} from './handshake.ts'
import { type GiveUp, type HeartbeatDeps, type PeerConnection, startHeartbeats } from './heartbeat.ts'
import type { PeerId } from './peers.ts'
import { redial, type RedialDeps } from './redial.ts'
import type { RoundTripView } from './round-trip.ts'

/**
 * Minimum timeout of one TCP handshake. The kernel would resend its SYN after 1, 3 and 7 s, so a new socket
 * each second finds a healed path sooner.
 */
const CONNECT_TIMEOUT_MS_MIN = 1_000
/** The timeout of a TCP handshake with a distant peer, in round trips. */
const CONNECT_ROUND_TRIPS = 4
/**
 * TCP handshakes that must time out in a row before a peer is unreachable, because one may just lose a
 * packet.
 */
const ATTEMPTS = { dial: 3, probe: 2 }

/** An address, and what the caller presents there in the handshake. */
export interface Target extends ServiceRequest {
  readonly address: string
  /**
   * The role that is expected at the address, under which the cluster's status lists this connection. It
   * defaults to the name of the service.
   */
  readonly peerRole?: string | undefined
}

export interface DialDeps extends HandshakeDeps, HeartbeatDeps {
  readonly transport: Transport
}

/**
 * Receives a new connection, and must set its handlers before it returns. It throws a Fault to reject the
 * peer.
 */
type Take<T> = (connection: PeerConnection, host: ServerInfo) => T

/**
 * Opens one authenticated connection, and resolves to the result of `take`. If the connection later dies
 * silently, its `onLost` handler receives net/lost.
 *
 * @param signal ends the attempt, or closes the connection
 * @throws Fault net/unreachable, net/timeout, net/lost, handshake/*, and whatever `take` throws
 */
export async function dial<T>(
  target: Target,
  deps: DialDeps & { readonly take: Take<T> },
  signal?: AbortSignal,
): Promise<T> {
  try {
    const raw = await connect(target, { attempts: ATTEMPTS.dial, signal }, deps)

    // An abort closes the raw connection during the handshake. Afterwards it closes the wrapper that adds the
    // heartbeats, which also stops them.
    let close = (): void => raw.close()
    const onAbort = (): void => close()
    const release = (): void => signal?.removeEventListener('abort', onAbort)
    signal?.addEventListener('abort', onAbort)

    const take = (host: ServerInfo): T => {
      const connection = supervise(raw, { target, name: host.name }, { ...deps, onEnd: release })
      close = () => connection.close()
      return deps.take(connection, host)
    }
    return await initiateHandshake(raw, target, { ...deps, take }).catch((error: unknown) => {
      release()
      close()
      throw error
    })
  } catch (error) {
    if (error instanceof Fault && !signal?.aborted) deps.peers?.fail(peerAt(target), error)
    throw error
  }
}

export interface KeepConnectedDeps extends DialDeps, RedialDeps {
  /**
   * Receives each new connection. Its promise resolves when another is needed, usually because this one was
   * lost.
   */
  readonly take: Take<Promise<unknown>>
  /** A signal that ends the redialling, but does not close an open connection. */
  readonly until?: AbortSignal
}

/**
 * Keeps a peer connected, with exponential backoff and jitter between attempts. When `signal` is aborted, it closes
 * the connection and resolves.
 *
 * @param targetOf called for each attempt
 */
export async function keepConnected(
  targetOf: () => Target,
  deps: KeepConnectedDeps,
  signal: AbortSignal,
): Promise<void> {
  const stopRedialling = deps.until === undefined ? signal : anySignal(signal, deps.until)
  await redial(() => dial(targetOf(), deps, signal), deps, stopRedialling)
  deps.peers?.forget(peerAt(targetOf()))
}

/** Starts the heartbeats of a dialled connection, and probes the peer whenever it is silent. */
function supervise(
  raw: Connection,
  { target, name }: { readonly target: Target; readonly name: string },
  deps: DialDeps & { readonly onEnd: () => void },
): PeerConnection {
  let probing: AbortController | undefined

  const investigate = async (connection: PeerConnection, giveUp: GiveUp): Promise<void> => {
    probing = new AbortController()
    const { signal } = probing
    const reason = await probe(target, { roundTrip: connection.roundTrip, signal }, deps)

    if (reason !== undefined && !signal.aborted) {
      // Wait one more timeout before giving up, because a peer that has just resumed may respond to the probe
      // before it responds on the old connection.
      await new Promise<void>((resolve) => afterGrace(deps.clock, connection.roundTrip.timeoutMs(), resolve))
      if (!signal.aborted && connection.isSilent()) giveUp(reason)
    }
    probing = undefined
  }

  return startHeartbeats(
    raw,
    { ...peerAt(target), name },
    {
      clock: deps.clock,
      peers: deps.peers,
      onSilent(connection, giveUp) {
        if (probing === undefined) void investigate(connection, giveUp)
      },
      onResumed: () => probing?.abort(),
      onEnd() {
        probing?.abort()
        deps.onEnd()
      },
    },
  )
}

/**
 * Sends the first message of the handshake on a new connection, and closes it before the handshake completes,
 * so the service never sees it. Resolves to the reason for giving up the silent connection, or to undefined
 * if the peer appears to be paused.
 */
async function probe(
  target: Target,
  { roundTrip, signal }: { readonly roundTrip: RoundTripView; readonly signal: AbortSignal },
  deps: DialDeps,
): Promise<string | Fault | undefined> {
  let raw: Connection
  try {
    raw = await connect(target, { attempts: ATTEMPTS.probe, distanceMs: roundTrip.minMs(), signal }, deps)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    // net/timeout means that the peer accepted the connection but was silent in the TLS handshake, so it is
    // paused.
    return error.code === 'net/timeout' ? undefined : error
  }

  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const timer = deps.clock.after(HANDSHAKE_TIMEOUT_MS, () => resolve(undefined))
  raw.onLost(() => resolve('a new connection was closed at once'))
  raw.onMessage(() => resolve('a new connection gets a response'), 'borrowed', HANDSHAKE_BYTES_MAX)
  raw.send(createCallerHandshake(target, deps.random.bytes(NONCE_BYTES)).first as Uint8Array)

  const reason = await orAborted(promise, signal)
  timer.cancel()
  raw.close()
  return reason
}

interface ConnectOptions {
  readonly attempts: number
  /** The round trip to the peer, if it is known. */
  readonly distanceMs?: number | undefined
  readonly signal: AbortSignal | undefined
}

/**
 * Connects without a handshake. Each attempt resolves the name again, and only one that timed out is repeated.
 *
 * @throws Fault net/unreachable, net/timeout, net/lost, handshake/tls
 */
async function connect(
  { address, service }: Target,
  { attempts, distanceMs = 0, signal }: ConnectOptions,
  { transport, clock }: DialDeps,
): Promise<Connection> {
  const timeoutMs = Math.max(CONNECT_TIMEOUT_MS_MIN, Math.ceil(CONNECT_ROUND_TRIPS * distanceMs))

  for (let attempt = 1; !signal?.aborted; attempt++) {
    const startedMs = clock.nowMs()
    try {
      const connection = await transport.connect(address, { timeoutMs, service, signal })
      if (!signal?.aborted) return connection
      connection.close()
    } catch (error) {
      // A refusal has the same code as a timeout, so distinguish them by how long the attempt took.
      const hasTimedOut = faultCode(error) === 'net/unreachable' && clock.nowMs() - startedMs > timeoutMs / 2
      if (!hasTimedOut || attempt === attempts) throw error
    }
  }

  throw new Fault('net/lost', `the connection to ${address} is no longer needed`, { address })
}

function peerAt({ address, service, peerRole }: Target): PeerId {
  return { direction: 'outbound', service, role: peerRole ?? service, name: undefined, address }
}
