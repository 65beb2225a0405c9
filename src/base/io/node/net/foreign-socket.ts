/**
 * Detects dead connections to servers that are not Drover's, such as nodes and upstreams
 * (docs/internals/connections.md). These servers send no heartbeats, so a slow response looks like a dead
 * connection. When a socket is silent, a *probe* therefore checks whether the host is still there, by opening
 * a new connection to the same IP address.
 */
import { connect, isIP, type Socket } from 'node:net'

/** Time for a TCP handshake, in which the kernel sends at least three SYNs. */
export const TCP_CONNECT_TIMEOUT_MS = 3_500
/**
 * The interval between checks of a watched socket. Silence is counted in checks rather than time, so that a
 * pause of this process is not blamed on the peer.
 */
export const CHECK_INTERVAL_MS = 1_000
const SILENT_CHECKS_BEFORE_PROBE = 2
/** The result of a probe is shared with other sockets for this long, which limits the probes that a server sees. */
const PROBE_REUSE_MS = 2_000

/** Resolves to false if a host does not respond to a TCP handshake. */
export type ProbeHost = (host: string, port: number) => Promise<boolean>

/** Destroys a connecting socket if its TCP handshake times out. The DNS lookup before it does not count. */
export function limitConnectTime(socket: Socket, host: string): Socket {
  let timer: NodeJS.Timeout | undefined
  const expire = (): void => {
    if (socket.connecting)
      socket.destroy(Object.assign(new Error('connect timed out'), { code: 'ETIMEDOUT' }))
  }

  // Expire through `setImmediate`, so that the socket is polled once more if this process was paused.
  const restart = (): void => {
    clearTimeout(timer)
    timer = setTimeout(() => setImmediate(expire), TCP_CONNECT_TIMEOUT_MS).unref()
  }

  // Restart the timer for each address of a host name. For an IP address, start it now, because the attempt
  // may have begun already.
  socket.on('connectionAttempt', restart)
  if (isIP(host)) restart()
  for (const event of ['connect', 'close']) socket.once(event, () => clearTimeout(timer))
  return socket
}

/** Creates a probe that opens at most one connection per address at a time. */
export function createHostProbe(): ProbeHost {
  const recent = new Map<string, Promise<boolean>>()
  return (host, port) => {
    const key = `${host} ${port}`
    const known = recent.get(key)
    if (known !== undefined) return known

    const { promise, resolve } = Promise.withResolvers<boolean>()
    const socket = limitConnectTime(connect({ host, port }).unref(), host)
    socket.once('connect', () => socket.destroy())
    socket.once('close', () => {
      resolve(true)
      setTimeout(() => recent.delete(key), PROBE_REUSE_MS).unref()
    })

    // Count only a timeout or an unreachable host as failure, because a server that refuses new connections
    // may be finishing its requests before it stops.
    socket.once('error', ({ code = '' }: NodeJS.ErrnoException) =>
      resolve(!/^E(TIMEDOUT|\w+UNREACH)$/.test(code)),
    )

    recent.set(key, promise)
    return promise
  }
}

export interface SocketWatcher {
  readonly probe: ProbeHost
  /** Called if the socket is silent and its host is unreachable. */
  readonly onDead: (reason: string) => void
  /** Called at each check that finds nothing received, with the duration of the silence. */
  readonly onSilent?: (silentMs: number) => void
}

/**
 * Watches a socket until it is destroyed or the returned function is called. Once the socket has received
 * nothing for two checks in a row, each check probes its host. If a probe fails and there is still no data,
 * it calls `onDead`.
 */
export function watchSocket(socket: Socket, { probe, onDead, onSilent }: SocketWatcher): () => void {
  let bytesRead = socket.bytesRead
  let silentChecks = 0
  let isWatching = true

  const stop = (): void => {
    isWatching = false
    clearInterval(checks)
  }

  const checks = setInterval(() => {
    if (socket.destroyed) return stop()

    silentChecks = socket.bytesRead === bytesRead ? silentChecks + 1 : 0
    bytesRead = socket.bytesRead
    const bytesReadAtCheck = bytesRead
    if (silentChecks > 0) onSilent?.(silentChecks * CHECK_INTERVAL_MS)

    const { remoteAddress: host, remotePort: port } = socket
    if (silentChecks < SILENT_CHECKS_BEFORE_PROBE || host === undefined || port === undefined) return
    void probe(host, port).then((isReachable) => {
      if (isReachable || !isWatching || socket.bytesRead !== bytesReadAtCheck) return
      stop()
      onDead(`the connection is silent, and ${host} does not accept a new one`)
    })
  }, CHECK_INTERVAL_MS).unref()
  return stop
}
