/**
 * A TCP proxy on loopback. `drover dev` has one in front of several gateways, as their load balancer, and one in front of
 * anvil, so that stopping the node closes its port.
 */
import { connect, createServer, type Socket } from 'node:net'
import { listenAt } from '#base/io/node/http/listening.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'

const HOST = '127.0.0.1'
const SOCKET_OPTIONS = { allowHalfOpen: true, noDelay: true }

/**
 * Listens on `port`, and forwards each connection to the first of `targets()` that accepts it. If that target
 * fails later, the connection is closed. Nothing is sent again to another target, because a request may
 * already have had an effect.
 *
 * @returns a function that closes the port and all connections
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function startProxy(port: number, targets: () => readonly number[]): Promise<() => void> {
  const callers = new Set<Socket>()
  const server = createServer({ ...SOCKET_OPTIONS, pauseOnConnect: true }, (caller) => {
    callers.add(caller)
    caller.on('close', () => callers.delete(caller))
    caller.on('error', () => {}) // a `close` event follows every error
    forward(caller, targets())
  })

  server.maxConnections = httpLimits.connectionsMax.value
  await listenAt(server, { host: HOST, port, kind: undefined })

  return () => {
    server.close()
    for (const caller of callers) caller.destroy()
  }
}

/** Connects a caller to the first of the ports that accepts a connection, or closes it if none does. */
function forward(caller: Socket, [port, ...others]: readonly number[]): void {
  if (port === undefined || caller.destroyed) {
    caller.destroy()
    return
  }

  const target = connect({ ...SOCKET_OPTIONS, host: HOST, port })
  let isConnected = false
  caller.once('close', () => target.destroySoon())
  target.on('error', () => {
    if (isConnected) caller.destroySoon()
    else forward(caller, others)
  })
  target.once('connect', () => {
    isConnected = true
    caller.pipe(target).pipe(caller)
  })
}
