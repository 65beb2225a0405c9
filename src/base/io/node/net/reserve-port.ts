/**
 * Reserves a TCP port for a server that starts later, in another thread or process.
 *
 * A port that is merely found free can be assigned to someone else before that server binds it. So the reservation is an
 * idle connection whose local end has the port. The OS does not assign a port that is in use, but a server can still bind it
 * by number, with SO_REUSEADDR as Node and anvil do, because nothing listens there.
 */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { listenAt } from '#base/io/node/http/listening.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import type { Scope } from '#base/lib/scope.ts'

/**
 * Returns a free port that the OS assigns to nobody else until `scope` closes, even while its server restarts.
 *
 * @throws Fault net/listen-failed
 */
export async function reservePort(
  scope: Pick<Scope, 'defer'>,
  { host = '127.0.0.1', kind }: { readonly host?: string; readonly kind?: PortKind } = {},
): Promise<number> {
  const server = createServer()
  const port = await listenAt(server, { host, port: 0, kind })

  try {
    const dialed = connect({ host: (server.address() as AddressInfo).address, port })
    const [[accepted]] = await Promise.all([once(server, 'connection'), once(dialed, 'connect')])
    for (const socket of [dialed, accepted as Socket]) {
      socket.unref().on('error', () => {}) // one end is reset when the other is destroyed
      scope.defer(() => void socket.destroy())
    }
    return port
  } finally {
    server.close()
  }
}
