/**
 * A Connection whose TLS handshake is still in progress. Calls of its `send` and `onMessage` are queued, and
 * replayed once it is established.
 */
import type { Socket } from 'node:net'
import type { Connection } from '#base/io/net/transport.ts'

export interface PendingConnection {
  readonly connection: Connection
  /** Forwards all queued and future calls to the established connection. */
  establish(real: Connection): void
  /** Reports the connection as lost. Only the first cause is kept. */
  fail(cause: unknown): void
}

/**
 * Creates a pending connection.
 *
 * @param socket destroyed if the connection is closed before it is established
 */
export function createPendingConnection(socket: Socket, peer: string): PendingConnection {
  let real: Connection | undefined
  let loss: { readonly cause: unknown } | undefined
  let onLost: (cause: unknown) => void = () => {}
  let queuedBytes = 0
  const queuedCalls: ((real: Connection) => void)[] = []
  const settled = Promise.withResolvers<void>()

  return {
    connection: {
      peer,
      send(...parts) {
        if (real !== undefined) return real.send(...parts)
        for (const part of parts) queuedBytes += part.length
        queuedCalls.push((established) => established.send(...parts))
      },
      queuedBytes: () => real?.queuedBytes() ?? queuedBytes,
      receivedBytes: () => real?.receivedBytes?.() ?? 0,
      drained: () => settled.promise.then(() => real?.drained()),
      onMessage(...handler) {
        if (real !== undefined) return real.onMessage(...handler)
        queuedCalls.push((established) => established.onMessage(...handler))
      },
      onLost(next) {
        onLost = next
        if (loss !== undefined) queueMicrotask(() => next(loss?.cause))
      },
      close: (how) => (real === undefined ? socket.destroy() : real.close(how)),
    },
    establish(next) {
      real = next
      for (const call of queuedCalls.splice(0)) call(next)
      settled.resolve()
    },
    fail(cause) {
      if (loss !== undefined) return
      loss = { cause }
      settled.resolve()
      onLost(cause)
    },
  }
}
