/** A P2P port that, like Nethermind's, closes a second connection from an address that it does not trust. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

export interface AddressFilter {
  readonly port: number
  readonly trustedHosts: Set<string>
  /** The address of each connection so far, including the closed ones. */
  readonly seen: readonly string[]
  stop(): void
}

/** Listens on loopback, and relays the connections that it accepts to another port there. */
export async function startAddressFilter(nodePort: number): Promise<AddressFilter> {
  const trustedHosts = new Set<string>()
  const seen: string[] = []
  const sockets = new Set<Socket>()

  const server = createServer({ noDelay: true }, (socket) => {
    const host = socket.remoteAddress ?? ''
    const isRefused = seen.includes(host) && !trustedHosts.has(host)
    seen.push(host)
    if (isRefused) return void socket.destroy()

    const node = connect({ port: nodePort, host: '127.0.0.1', noDelay: true })
    for (const [from, to] of [
      [socket, node],
      [node, socket],
    ] as const) {
      sockets.add(from)
      from.on('error', () => to.destroy()).pipe(to)
    }
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')

  const stop = (): void => {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
  return { port: (server.address() as AddressInfo).port, trustedHosts, seen, stop }
}
