/**
 * Checks the ports of a process on this machine. If it is not running, they must be free, and its advertised address must
 * lead to its internal port. That is tried with a listener of our own, which verifies a port mapping before the first start.
 */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'
import { HTTP_LISTENERS } from '#service/cluster-file/conflicts.ts'
import { keyOf, PROCESS_OPTIONS } from '#service/cluster-file/layout.ts'
import type { Member, Process } from '#service/cluster-file/processes.ts'
import { localAddressOf } from '#service/runtime/ports/addresses.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { networkReason } from '#base/lib/network-error.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { textOf } from './machine.ts'
import { greet, identifyServer, isStarting, judgeGreeting, type Peer, type PeerDeps } from './peers.ts'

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
  const inUse = (flag: string, at: string, error: unknown): Finding => ({
    topic,
    status: 'failed',
    text: `cannot listen on ${at}: ${(error as NodeJS.ErrnoException).code === 'EADDRINUSE' ? 'another program uses it' : networkReason(error)}`,
    remedy: `stop the process that uses the port; or change ${own.role}.${keyOf(flag)}`,
  })
  const internal = await tryListen(listen)
  if (internal instanceof Error) {
    const [local, advertised] = await Promise.all([greet(localAddressOf(listen), deps), greet(address, deps)])
    if (local instanceof Fault && isStarting(local))
      return [{ topic, status: 'unknown', text: `starting or stopping at ${listen}` }]
    if (local instanceof Fault)
      return /^handshake\/(secret|tls)$/.test(local.code) &&
        (await identifyServer(localAddressOf(listen))) !== 'http'
        ? [
            {
              topic,
              status: 'failed',
              text: `${listen}: ${local.message}`,
              remedy: 'restart it with the current secret and certificates',
            },
          ]
        : [inUse('listen', listen, internal)]
    if (local.name !== peer.name) return [inUse('listen', listen, `${local.name} uses it`)]
    return [
      advertised instanceof Fault ? unreachable(advertised.message) : judgeGreeting(peer, advertised, deps),
    ]
  }
  const reason = await dialBack(internal, address).finally(() => internal.close())
  const failures = reason === undefined ? [] : [unreachable(reason)]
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

function httpListenersOf(own: Process): { readonly flag: string; readonly at: string }[] {
  const specs = Object.values<OptionSpec>(PROCESS_OPTIONS[own.role as Member])
  const valueOf = (flag: string): string | undefined => {
    const spec = specs.find((one) => one.flag === flag)
    return spec && (textOf(own, flag) ?? spec.default)
  }
  return HTTP_LISTENERS.flatMap(([flag, hostFlag]) => {
    const host = (valueOf(hostFlag) ?? '127.0.0.1').replace(/^([^[]*:.*)$/, '[$1]')
    return Number(valueOf(flag)) > 0 ? { flag, at: `${host}:${valueOf(flag)}` } : []
  })
}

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
