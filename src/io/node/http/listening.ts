/** Binds an HTTP server to its port and turns bind errors into Faults. Both server implementations use it. */
import type { Server } from 'node:net'
import { Fault } from '#lib/fault.ts'

/** Length of the kernel's accept queue. */
const BACKLOG = 4_096

export interface ListenAddress {
  readonly host: string
  readonly port: number
  readonly shared?: 'reusePort'
}

/**
 * Starts listening and returns the bound port.
 *
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function listenAt(server: Server, { host, port, shared }: ListenAddress): Promise<number> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const failed = (error: NodeJS.ErrnoException): void => reject(toListenFault(error, host, port))
  server.once('error', failed)
  const backlog = BACKLOG
  server.listen({ host, port, backlog, reusePort: shared === 'reusePort' }, resolve)
  await promise
  server.off('error', failed)
  const address = server.address()
  return typeof address === 'object' && address !== null ? address.port : port
}

function toListenFault(error: NodeJS.ErrnoException, host: string, port: number): Fault {
  const where = { host, port }
  if (error.code === 'EADDRINUSE') {
    const message = `${host}:${port} is already in use: stop the process there or choose another port with --port`
    return new Fault('net/port-in-use', message, where, { cause: error })
  }
  return new Fault('net/listen-failed', `cannot listen on ${host}:${port}: ${error.message}`, where, {
    cause: error,
  })
}
