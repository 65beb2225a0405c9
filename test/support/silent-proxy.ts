/** A TCP proxy on loopback that can go silent, as a host does whose packets are dropped. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

/** Starts a proxy in front of a port on loopback. */
export async function startSilentProxy(port: number) {
  const sockets = new Set<Socket>()
  let isSilent = false
  const track = (socket: Socket): Socket => {
    sockets.add(socket)
    return socket.on('error', () => {}).on('close', () => sockets.delete(socket))
  }
  const server = createServer((caller) => {
    track(caller)
    if (!isSilent) caller.pipe(track(connect(port, '127.0.0.1'))).pipe(caller)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    /** Stops forwarding. Connections stay open, and new ones are accepted. */
    silence(): void {
      isSilent = true
      for (const socket of sockets) socket.unpipe()
    },
    /** Forwards new connections only, like a host that has returned at another address. */
    resume(): void {
      isSilent = false
    },
    [Symbol.dispose](): void {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}
