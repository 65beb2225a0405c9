/** Starts a server on the port that the user prefers, or on the next free one. */
import { createServer } from 'node:net'
import { Fault, faultCode } from '#base/lib/fault.ts'

/** Number of ports to try. */
const TRIES_MAX = 50

/**
 * Calls `listen` with each loopback port that looks free, from `preferred` on, until a call does not fail
 * with net/port-in-use. Checking a port first is not enough, because another program can take it at any time.
 *
 * @param flag the option that sets the port, for the error message
 * @throws Fault net/port-in-use
 */
export async function listenOnFreePort<T>(
  preferred: number,
  flag: string,
  listen: (port: number) => Promise<T>,
): Promise<T> {
  for (let port = preferred; port < preferred + TRIES_MAX && port < 65_536; port++) {
    try {
      if (await isFree(port)) return await listen(port)
    } catch (error) {
      if (faultCode(error) !== 'net/port-in-use') throw error
    }
  }

  throw new Fault(
    'net/port-in-use',
    `no free port found at or above ${preferred}: choose another with ${flag}`,
  )
}

async function isFree(port: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const server = createServer((socket) => socket.destroy())
  server.on('error', () => resolve(false))
  server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  return promise
}
