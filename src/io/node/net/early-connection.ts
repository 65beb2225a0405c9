/** A connection that exists before its messages can travel. Calls of its user wait until they can. */
import type { Socket } from 'node:net'
import type { Connection } from '#io/net/transport.ts'

export interface EarlyConnection {
  readonly connection: Connection
  /** From now on messages travel over this one. */
  become(real: Connection): void
  /** The first cause counts. */
  lose(cause: unknown): void
}

/** @param wire is destroyed where its user closes the connection early */
export function createEarlyConnection(wire: Socket, peer: string): EarlyConnection {
  let real: Connection | undefined
  let loss: { readonly cause: unknown } | undefined
  let onLost: (cause: unknown) => void = () => {}
  let queuedBytes = 0
  const waiting: ((real: Connection) => void)[] = []
  const settled = Promise.withResolvers<void>()
  return {
    connection: {
      peer,
      send(...parts) {
        if (real !== undefined) return real.send(...parts)
        for (const part of parts) queuedBytes += part.length
        waiting.push((one) => one.send(...parts))
      },
      queuedBytes: () => real?.queuedBytes() ?? queuedBytes,
      drained: () => settled.promise.then(() => real?.drained()),
      onMessage(...handler) {
        if (real !== undefined) return real.onMessage(...handler)
        waiting.push((one) => one.onMessage(...handler))
      },
      onLost(next) {
        onLost = next
        if (loss !== undefined) queueMicrotask(() => next(loss?.cause))
      },
      close: (how) => (real === undefined ? wire.destroy() : real.close(how)),
    },
    become(next) {
      real = next
      for (const act of waiting.splice(0)) act(next)
      settled.resolve()
    },
    lose(cause) {
      if (loss !== undefined) return
      loss = { cause }
      settled.resolve()
      onLost(cause)
    },
  }
}
