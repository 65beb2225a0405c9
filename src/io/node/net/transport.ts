/**
 * The Transport implementation on TCP and Unix sockets. With a TLS identity, TCP connections use mutual TLS
 * (`tls.ts`).
 */
import { lstatSync, unlinkSync } from 'node:fs'
import net from 'node:net'
import { Fault } from '#lib/fault.ts'
import type { Listener, Transport } from '#io/net/transport.ts'
import { networkReason } from '#lib/network-error.ts'
import { flagsOf, type PortKind } from '#io/net/ports.ts'
import { wrapAccepted, createConnection, rejectOversized } from './connection.ts'
import { MessageStream } from './message-stream.ts'
import { acceptTls, connectTls, tlsConnectFault, verifyServer, type TlsIdentity } from './tls.ts'
import { listenFault } from './listen-fault.ts'

/** A Unix socket counts as alive if probing it takes longer than this. */
const STALE_PROBE_MS = 500
/** A machine that resets sends nothing. Without TCP keep-alive, its peers would wait for it forever. */
const KEEP_ALIVE_MS = 5_000

/**
 * Creates a transport on real sockets.
 *
 * @param identity enables TLS on TCP connections; without it nothing is encrypted
 */
export function createTransport(identity?: TlsIdentity): Transport {
  const identityAt = (address: string): TlsIdentity | undefined =>
    address.startsWith('unix:') ? undefined : identity
  return {
    async listen(address, onConnection, kind) {
      const own = identityAt(address)
      const bindTo = parseSocketAddress(address, kind)
      await removeStaleSocket(address)
      const sockets = new Set<net.Socket>()
      const server = net.createServer({ noDelay: true }, (socket) => {
        socket.setKeepAlive(true, KEEP_ALIVE_MS)
        sockets.add(socket)
        socket.on('close', () => sockets.delete(socket))
        onConnection(own === undefined ? wrapAccepted(socket, kind) : acceptTls(socket, own, kind))
      })
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      server.once('error', (error) => reject(listenFault(error, address, kind)))
      server.listen(bindTo, resolve)
      await promise
      return {
        address: listeningAt(server, address),
        async stopListening() {
          server.close() // releases the address immediately and unlinks a Unix socket
        },
        async close() {
          const closed = Promise.withResolvers<void>()
          server.close(() => closed.resolve())
          for (const socket of sockets) socket.destroy()
          await closed.promise
        },
      } satisfies Listener
    },
    async connect(address, { timeoutMs }) {
      const own = identityAt(address)
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      const stream = new MessageStream()
      const connectOptions = {
        ...parseSocketAddress(address),
        // Otherwise Node would allocate 64 KB for each read.
        onread: {
          buffer: () => stream.freeSpace(),
          callback: (count: number) =>
            rejectOversized(stream.commit(count), { stream, socket, peer: address }),
        },
      }
      const secured = own === undefined ? undefined : connectTls(connectOptions, own)
      const socket: net.Socket = secured ?? net.connect(connectOptions)
      socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS)
      const timer = setTimeout(
        () => socket.destroy(new Error(`no response within ${timeoutMs} ms`)),
        timeoutMs,
      )
      let isReached = false
      socket.once('connect', () => (isReached = true))
      socket.once(secured === undefined ? 'connect' : 'secureConnect', () => resolve())
      socket.once('error', (cause) => reject((isReached ? tlsConnectFault : unreachable)(address, cause)))
      try {
        await promise
        const connection = createConnection(socket, address, stream)
        if (secured !== undefined) await verifyServer(connection, secured)
        return connection
      } finally {
        clearTimeout(timer)
      }
    },
  }
}

function unreachable(address: string, cause: unknown): Fault {
  const message = `cannot connect to ${address}: ${networkReason(cause)}`
  return new Fault('net/unreachable', message, { address }, { cause })
}

const HOST_PORT = /^(?:\[([\da-f:.]+)\]|([^\s\p{Cc}[\]]+)):(\d{1,5})$/iu

/**
 * Parses `HOST:PORT` or `unix:PATH` into Node's socket options. An IPv6 address is written in brackets, as in
 * a URL: `[::1]:80`.
 *
 * @param listener the kind of port that the address is for, so that the error can name its flag
 * @throws Fault net/bad-address
 */
export function parseSocketAddress(
  address: string,
  listener?: PortKind,
): net.ListenOptions & net.NetConnectOpts {
  const path = /^unix:([^\p{Cc}]+)$/u.exec(address)?.[1]
  if (path !== undefined) return { path }
  const [, ipv6, name, port] = HOST_PORT.exec(address) ?? []
  const host = ipv6 ?? name
  if (host !== undefined && Number(port) <= 65_535) return { host, port: Number(port) }
  const flag = listener === undefined ? '' : `${flagsOf(listener)} `
  throw new Fault('net/bad-address', `invalid ${flag}address "${address}": expected HOST:PORT or unix:PATH`, {
    address,
  })
}

function listeningAt(server: net.Server, address: string): string {
  const at = server.address()
  return typeof at === 'object' && at !== null
    ? `${address.slice(0, address.lastIndexOf(':'))}:${at.port}`
    : address
}

/** Removes the socket file of a dead process, recognized by a refused connection. */
async function removeStaleSocket(address: string): Promise<void> {
  if (!address.startsWith('unix:')) return
  const path = address.slice(5)
  const { promise, resolve } = Promise.withResolvers<'alive' | 'stale' | 'absent'>()
  const probe = net.connect({ path })
  probe.once('connect', () => resolve('alive'))
  probe.once('error', (error: NodeJS.ErrnoException) =>
    resolve(error.code === 'ECONNREFUSED' ? 'stale' : 'absent'),
  )
  const timer = setTimeout(() => resolve('alive'), STALE_PROBE_MS)
  const found = await promise
  clearTimeout(timer)
  probe.destroy()
  // Only a socket is ever removed. Any other file stays, and listening reports that it is in the way.
  if (found === 'stale' && lstatSync(path).isSocket()) unlinkSync(path)
}
