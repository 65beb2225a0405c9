/** Allocates TCP ports for test processes. */
import { createServer, type ListenOptions, type Server } from 'node:net'

/**
 * Below the ephemeral port range, so that the port of a killed process stays free until its restart, and above 10080,
 * the highest port to which `fetch` refuses to connect (Fetch Standard, "port blocking").
 */
const PORTS = { from: 10_081, to: 32_000 }

/** Returns a port that no other test gets while this process runs, even if nothing listens on it yet. */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = PORTS.from + Math.floor(Math.random() * (PORTS.to - PORTS.from))
    // Linux releases the name of an abstract socket when its process exits.
    if (process.platform === 'linux' && !(await tryListen({ path: `\0drover-test-port-${port}` }))) continue
    const server = await tryListen({ port, host: '127.0.0.1' })
    if (server === undefined) continue
    await new Promise((closed) => server.ref().close(closed))
    return port
  }
}

/**
 * Listens on an address, or returns undefined if it is in use. The server does not keep the process alive.
 */
export function tryListen(address: ListenOptions): Promise<Server | undefined> {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.on('error', (error: NodeJS.ErrnoException) =>
      error.code === 'EADDRINUSE' ? resolve(undefined) : reject(error),
    )
    server.listen(address, () => resolve(server.unref()))
  })
}
