/** Finds free ports on this machine. */
import { createServer } from 'node:net'

/** Number of ports to try. */
const TRIES_MAX = 50

/**
 * Finds the first free loopback port at or above `preferred`. Returns undefined if all ports tried are in
 * use.
 */
export async function freePortFrom(preferred: number): Promise<number | undefined> {
  for (let port = preferred; port < preferred + TRIES_MAX && port < 65_536; port++) {
    if (await isFree(port)) return port
  }
  return undefined
}

/** Returns a free loopback port chosen by the operating system. The port is not reserved. */
export async function anyFreePort(): Promise<number> {
  const { promise, resolve, reject } = Promise.withResolvers<number>()
  const server = createServer()
  server.on('error', reject)
  server.listen(0, '127.0.0.1', () => {
    const address = server.address()
    server.close(() => resolve(typeof address === 'object' && address !== null ? address.port : 0))
  })
  return promise
}

async function isFree(port: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const server = createServer()
  server.on('error', () => resolve(false))
  server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  return promise
}
