/**
 * Runs the handshake on a new connection between two processes of a cluster. In it, the *caller* (the end
 * that has dialled) requests a service, and then each end sends a *proof* that it knows the cluster's secret.
 *
 * A peer that times out, sends an oversized message or fails the handshake is disconnected. Afterwards the
 * connection is handed to `take`, which must set its own handlers before it returns, so that no message is
 * missed.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { Random } from '#base/io/random.ts'
import { expectedPort, type PortKind } from '#base/io/net/ports.ts'
import { encodeHandshake, NONCE_BYTES } from './handshake-codec.ts'
import {
  type ServiceRequest,
  type Caller,
  createCallerHandshake,
  type HandshakeMachine,
  type ServerInfo,
  createServerHandshake,
  type FindServer,
  PORT_OF,
} from './handshake-machine.ts'

/** Time for a whole handshake, after which the connection is closed. */
export const HANDSHAKE_TIMEOUT_MS = 5_000
/** Largest handshake message; a larger one closes the connection. */
export const HANDSHAKE_BYTES_MAX = 4_096

export interface HandshakeDeps {
  readonly clock: Clock
  readonly random: Random
}

/**
 * Runs the caller's side of the handshake, and resolves to the result of `take`.
 *
 * @throws Fault handshake/*, net/timeout, net/lost
 */
export function initiateHandshake<T>(
  connection: Connection,
  call: ServiceRequest,
  deps: HandshakeDeps & { readonly take: (host: ServerInfo) => T },
): Promise<T> {
  const machine = createCallerHandshake(call, deps.random.bytes(NONCE_BYTES))
  return runHandshake(connection, machine, { ...deps, port: PORT_OF[call.service] })
}

/**
 * Runs the server's side of the handshake, and resolves to the result of `take`.
 *
 * @throws Fault handshake/*, net/timeout, net/lost
 */
export function acceptHandshake<T>(
  connection: Connection,
  find: FindServer,
  deps: HandshakeDeps & { readonly port: PortKind; readonly take: (caller: Caller) => T },
): Promise<T> {
  const machine = createServerHandshake(find, deps.random.bytes(NONCE_BYTES))
  return runHandshake(connection, machine, deps)
}

/**
 * Drives either side's state machine over a connection, until the handshake completes, fails or times out.
 */
function runHandshake<Other, T>(
  connection: Connection,
  machine: HandshakeMachine<Other>,
  {
    clock,
    port,
    take,
  }: { readonly clock: Clock; readonly port: PortKind; readonly take: (other: Other) => T },
): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  // Only the caller has an opening message.
  const isCaller = machine.first !== undefined
  let isDone = false
  /**
   * True once the caller has sent its proof. It then sends no rejection, because the server may already have
   * completed the handshake, and would read the rejection as a message of its service.
   */
  let hasSentProof = false

  const end = (): void => {
    isDone = true
    timer.cancel()
  }
  const abort = (fault: Fault): void => {
    end()
    reject(fault)
    if (!hasSentProof)
      connection.send(encodeHandshake({ kind: 'rejected', code: fault.code, message: fault.message }))
    connection.close()
  }

  const timeMaxMs = HANDSHAKE_TIMEOUT_MS
  const timer = afterGrace(clock, timeMaxMs, () =>
    abort(new Fault('net/timeout', `the handshake with ${connection.peer} timed out after ${timeMaxMs} ms`)),
  )
  connection.onLost((cause) => {
    end()
    reject(lostDuringHandshake(connection.peer, cause, port))
  })

  const onMessage = (bytes: Uint8Array): void => {
    if (isDone) return
    try {
      const { reply, other } = machine.take(bytes)
      if (reply !== undefined) {
        connection.send(reply)
        if (isCaller) hasSentProof = true
      }
      if (other === undefined) return

      end()
      resolve(take(other))
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (!isDone) return abort(error)

      // `take` has rejected the peer. Just close the connection, because the peer has already completed its
      // handshake and would not read a rejection message.
      reject(error)
      connection.close()
    }
  }

  connection.onMessage(onMessage, undefined, HANDSHAKE_BYTES_MAX)
  if (machine.first !== undefined) connection.send(machine.first)
  return promise
}

/**
 * Returns the Fault for a connection that was lost during the handshake, naming a misconfiguration if it can.
 */
function lostDuringHandshake(peer: string, cause: unknown, port: PortKind): Fault {
  if (cause instanceof Fault && (cause.code === 'handshake/tls' || cause.code === 'net/http-caller'))
    return cause
  if (faultCode(cause) === 'net/http-server')
    return new Fault(
      'handshake/service',
      `${peer} is an HTTP port, ${expectedPort(port)}`,
      { peer },
      { cause },
    )

  const reason = cause === undefined ? 'it was closed' : messageOf(cause)
  const message = `the connection to ${peer} was lost during the handshake: ${reason}. If this persists, check the address and both releases`
  return new Fault('net/lost', message, { peer }, { cause })
}
