/**
 * Checks the ports of a process on this machine. If the process is not running, its ports must be free, and
 * its advertised address, at which other members dial it, must lead to its internal port (`--listen`). The
 * check opens a temporary listener and connects to it through that address, which verifies a port mapping
 * before the first start.
 */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'
import { HTTP_LISTENERS } from '#service/cluster-file/conflicts.ts'
import { keyOf, PROCESS_OPTIONS } from '#service/cluster-file/layout.ts'
import type { Member, Process } from '#service/cluster-file/processes.ts'
import { localAddressOf } from '#service/runtime/ports/addresses.ts'
import { BEHIND_NAT } from '#base/io/node/net/listen-fault.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { networkReason } from '#base/lib/network-error.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { textOf } from './machine.ts'
import { greet, identifyServer, isStarting, handshakeFindings, type Peer, type PeerDeps } from './peers.ts'

/** How long to wait for the random token that `dialBack` sends to the advertised address. */
const DIAL_BACK_MS = 4_000

/** Returns the findings about one process of this machine. */
export async function checkOwnProcess(
  own: Process,
  peer: Required<Peer>,
  deps: PeerDeps,
): Promise<Finding[]> {
  const { id: topic, address } = peer
  const listen = textOf(own, 'listen') ?? address
  const unreachable = (reason: string): Finding => ({
    topic,
    status: 'failed',
    text: `its advertised address, ${address}, does not lead to ${listen} on this machine: ${reason}`,
    remedy: `correct the machine's address or ${own.role}.advertise; or map that port, also for connections from this machine`,
  })
  const inUse = (flag: string, at: string, error: unknown): Finding => {
    const { code } = error as NodeJS.ErrnoException
    const remedy =
      code === 'EADDRNOTAVAIL'
        ? `correct the machine's address; or, ${BEHIND_NAT}`
        : `stop the process that uses the port; or change ${own.role}.${keyOf(flag)}`
    return {
      topic,
      status: 'failed',
      text: `cannot listen on ${at}: ${code === 'EADDRINUSE' ? 'another program uses it' : networkReason(error)}`,
      remedy,
    }
  }

  // If the internal port is taken, check whether the expected process is already running on it.
  const internal = await tryListen(listen)
  if (internal instanceof Error) {
    const [local, advertised] = await Promise.all([greet(localAddressOf(listen), deps), greet(address, deps)])

    if (local instanceof Fault) {
      if (isStarting(local)) return [{ topic, status: 'unknown', text: `starting or stopping at ${listen}` }]

      // A handshake that fails on the secret or on TLS indicates a Drover process with other credentials,
      // unless the port turns out to serve HTTP.
      const hasOtherCredentials =
        /^handshake\/(secret|tls)$/.test(local.code) &&
        (await identifyServer(localAddressOf(listen))) !== 'http'
      if (!hasOtherCredentials) return [inUse('listen', listen, internal)]

      const remedy = 'restart it with the current secret and certificates'
      return [{ topic, status: 'failed', text: `${listen}: ${local.message}`, remedy }]
    }

    if (local.name !== peer.name) return [inUse('listen', listen, `${local.name} uses it`)]
    if (advertised instanceof Fault) return [unreachable(advertised.message)]
    return [handshakeFindings(peer, advertised, deps)]
  }

  // The process is not running. Check that its advertised address leads to the temporary listener.
  const reason = await dialBack(internal, address).finally(() => internal.close())
  const failures = reason === undefined ? [] : [unreachable(reason)]

  // Check that its HTTP ports are free.
  const listeners = httpListenersOf(own)
  for (const { flag, at } of listeners) {
    const server = await tryListen(at)
    if (server instanceof Error) failures.push(inUse(flag, at, server))
    else server.close()
  }
  if (failures.length > 0) return failures

  const ports = [listen, ...listeners.map(({ at }) => at)].map((at) => at.replace(/.*:/, ''))
  return [
    { topic, status: 'ok', text: `not started yet; ${address} leads here; free ports: ${ports.join(', ')}` },
  ]
}

/** Returns the enabled HTTP listeners of a process, each with the flag of its port and its `HOST:PORT`. */
function httpListenersOf(own: Process): { readonly flag: string; readonly at: string }[] {
  const specs = Object.values<OptionSpec>(PROCESS_OPTIONS[own.role as Member])
  const valueOf = (flag: string): string | undefined => {
    const spec = specs.find((one) => one.flag === flag)
    return spec && (textOf(own, flag) ?? spec.default)
  }

  const enabled = HTTP_LISTENERS.filter(([flag]) => Number(valueOf(flag)) > 0)
  return enabled.map(([flag, hostFlag]) => {
    // Put an IPv6 address in brackets, unless it already has them.
    const host = (valueOf(hostFlag) ?? '127.0.0.1').replace(/^([^[]*:.*)$/, '[$1]')
    return { flag, at: `${host}:${valueOf(flag)}` }
  })
}

/** Listens on an address. Returns the server, or the error if that fails. */
async function tryListen(address: string): Promise<net.Server | Error> {
  const server = net.createServer((socket) => socket.on('error', () => {}).unref())
  return once(server.listen(parseSocketAddress(address)), 'listening').then(
    () => server,
    (error: Error) => error,
  )
}

/** Sends a token to the address. Returns why it did not arrive at the server, or undefined if it did. */
async function dialBack(server: net.Server, address: string): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const token = randomUUID()
  server.on('connection', (socket) =>
    socket.once('data', (bytes) => {
      if (bytes.toString() === token) resolve(undefined)
      socket.destroy()
    }),
  )

  const socket = net.connect(parseSocketAddress(address))
  socket.on('error', (error) => resolve(networkReason(error)))
  socket.on('close', () => resolve('another server accepted the connection')).resume()
  socket.write(token)

  const timer = setTimeout(
    () => resolve(socket.connecting ? 'no response' : 'another server accepted the connection'),
    DIAL_BACK_MS,
  )
  return promise.finally(() => {
    clearTimeout(timer)
    socket.destroy()
  })
}
