/** Binds an HTTP server to its port and turns bind errors into Faults. */
import type { Server } from 'node:net'
import type { PortKind } from '#base/io/net/ports.ts'
import { listenFault } from '#base/io/node/net/listen-fault.ts'

/** Length of the kernel's accept queue. */
const BACKLOG = 4_096

export interface ListenAddress {
  readonly host: string
  readonly port: number
  readonly kind: PortKind | undefined
}

/**
 * Starts listening and returns the bound port.
 *
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function listenAt(server: Server, { host, port, kind }: ListenAddress): Promise<number> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const failed = (error: Error): void => reject(listenFault(error, `${host}:${port}`, kind))
  server.once('error', failed)
  server.listen({ host, port, backlog: BACKLOG }, resolve)
  await promise
  server.off('error', failed)

  const address = server.address()
  return typeof address === 'object' && address !== null ? address.port : port
}
