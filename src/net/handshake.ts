/**
 * Runs the handshake on a new connection. A peer that times out, sends an oversized message or fails the
 * handshake is disconnected. Afterwards the connection is handed to `take`, which must set its own handlers
 * before it returns, so that no message is missed.
 */
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Connection } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import { encodeHandshake, NONCE_BYTES } from './handshake-codec.ts'
import {
  type Call,
  type Caller,
  callerGreeting,
  type Greeting,
  type Host,
  hostGreeting,
  type House,
} from './handshake-machine.ts'

/** Time for a whole handshake, after which the connection is closed. */
export const HANDSHAKE_TIMEOUT_MS = 5_000
/** Largest handshake message; a larger one closes the connection. */
export const HANDSHAKE_BYTES_MAX = 4_096

export interface GreetParts {
  readonly clock: Clock
  readonly random: Random
}

/**
 * Runs the caller's side of the handshake, and resolves to the result of `take`.
 *
 * @throws Fault handshake/*, net/timeout, net/lost
 */
export function greetHost<T>(
  connection: Connection,
  call: Call,
  parts: GreetParts & { readonly take: (host: Host) => T },
): Promise<T> {
  return greet(connection, callerGreeting(call, parts.random.bytes(NONCE_BYTES)), parts)
}

/**
 * Runs the server's side of the handshake, and resolves to the result of `take`.
 *
 * @throws Fault handshake/*, net/timeout, net/lost
 */
export function greetCaller<T>(
  connection: Connection,
  house: House,
  parts: GreetParts & { readonly take: (caller: Caller) => T },
): Promise<T> {
  return greet(connection, hostGreeting(house, parts.random.bytes(NONCE_BYTES)), parts)
}

function greet<Other, T>(
  connection: Connection,
  greeting: Greeting<Other>,
  { clock, take }: { readonly clock: Clock; readonly take: (other: Other) => T },
): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  let isOver = false
  const end = (): void => {
    isOver = true
    timer.cancel()
  }
  const refuse = (fault: Fault): void => {
    end()
    reject(fault)
    connection.send(encodeHandshake({ kind: 'refused', code: fault.code, message: fault.message }))
    connection.close()
  }
  const timeMaxMs = HANDSHAKE_TIMEOUT_MS
  const timer = clock.after(timeMaxMs, () =>
    refuse(new Fault('net/timeout', `the handshake with ${connection.peer} timed out after ${timeMaxMs} ms`)),
  )
  connection.onLost((cause) => {
    end()
    reject(lostWhileGreeting(connection.peer, cause))
  })
  const onMessage = (bytes: Uint8Array): void => {
    if (isOver) return
    try {
      const { reply, other } = greeting.take(bytes)
      if (reply !== undefined) connection.send(reply)
      if (other === undefined) return
      end()
      resolve(take(other))
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      if (!isOver) return refuse(thrown)
      // `take` rejected the peer, which has already completed its handshake and would not read a rejection
      // message.
      reject(thrown)
      connection.close()
    }
  }
  connection.onMessage(onMessage, undefined, HANDSHAKE_BYTES_MAX)
  if (greeting.first !== undefined) connection.send(greeting.first)
  return promise
}

function lostWhileGreeting(peer: string, cause: unknown): Fault {
  if (cause instanceof Fault && cause.code === 'handshake/tls') return cause
  const why = cause === undefined ? 'it was closed' : messageOf(cause)
  const message = `the connection to ${peer} was lost during the handshake: ${why}. If this persists, check the address and both releases`
  return new Fault('net/lost', message, { peer }, { cause })
}
