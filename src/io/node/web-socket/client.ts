/**
 * A WebSocketClient on top of `ws`: text messages only, and no compression, because the peer is nearby.
 * A message over the size limit closes the connection, and `onLost` receives `net/response-too-large`.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { urlToHttpOptions } from 'node:url'
import type { WebSocket } from 'ws'
import { Fault } from '#lib/fault.ts'
import { redactUrl } from '#lib/url-format.ts'
import type { WebSocketClient, WebSocketConnection } from '#io/net/web-socket.ts'
import { networkReason } from '#lib/network-error.ts'

/**
 * Silence is counted in checks rather than time, so that a pause of this process is not blamed on the peer.
 */
const SILENT_CHECKS_MAX = 4
/** Time without any data from the execution client, not even a pong, before reconnecting. */
const IDLE_TIMEOUT_MS = 60_000
const CHECK_EVERY_MS = IDLE_TIMEOUT_MS / SILENT_CHECKS_MAX
/** geth's write buffer has 1 KiB, so the default of `ws` (16,384 fragments) could reject a 16 MiB response. */
const FRAGMENTS_MAX = 256 * 1024

/** Creates a client. `ws` is loaded by the first connection, so a process that uses IPC or HTTP never pays for it. */
export function createWebSocketClient(): WebSocketClient {
  return {
    async connect(url, { timeoutMs, messageBytesMax }) {
      const { WebSocket } = await import('ws')
      const timeout = AbortSignal.timeout(timeoutMs)
      let webSocket: WebSocket | undefined
      try {
        // `ws` would send the credentials of a URL without percent-decoding them.
        const address = new URL(url)
        const { auth } = urlToHttpOptions(address)
        address.username = address.password = address.hash = ''
        const limits = { maxPayload: messageBytesMax, maxFragments: FRAGMENTS_MAX }
        webSocket = new WebSocket(address, {
          ...limits,
          auth,
          perMessageDeflate: false,
          skipUTF8Validation: true,
        })
        const connection = connectionOf(webSocket, messageBytesMax)
        await once(webSocket, 'open', { signal: timeout })
        return connection
      } catch (cause) {
        webSocket?.terminate()
        const reason = timeout.aborted ? `no response within ${timeoutMs} ms` : networkReason(cause)
        throw new Fault('net/unreachable', `${redactUrl(url)} cannot be reached: ${reason}`, {}, { cause })
      }
    },
  }
}

/** Adapts a WebSocket that is still connecting. It stays paused until the message handler is set. */
function connectionOf(webSocket: WebSocket, messageBytesMax: number): WebSocketConnection {
  let socket: Socket
  let cause: unknown
  const lost = Promise.withResolvers<unknown>()
  const fail = (reason: unknown): void => {
    cause ??= reason
    webSocket.terminate() // a closing handshake would first download the rest of an oversized message
  }
  webSocket.once('upgrade', (response) => (socket = response.socket))
  webSocket.once('open', () => webSocket.pause())
  webSocket.on('error', (error: NodeJS.ErrnoException) =>
    fail(
      error.code === 'WS_ERR_UNSUPPORTED_MESSAGE_LENGTH'
        ? new Fault('net/response-too-large', `a message is over the limit of ${messageBytesMax} bytes`)
        : error,
    ),
  )
  webSocket.once('close', (code, reason) =>
    lost.resolve(cause ?? new Fault('net/lost', `the peer closed the connection: ${code} ${reason}`.trim())),
  )
  return {
    send: (text) => webSocket.send(text),
    onMessage(handler) {
      webSocket.on('message', (data: Buffer, isBinary) => {
        if (isBinary) fail(new Fault('net/protocol', 'received a binary WebSocket message, expected text'))
        else handler(data.toString())
      })
      webSocket.resume()
      watchSilence(socket, { ping: () => webSocket.ping(), fail })
    },
    onLost: (handler) => void lost.promise.then(handler),
    close: () => webSocket.terminate(),
  }
}

/** Pings a silent peer and eventually fails the connection. TCP needs 15 minutes to detect a vanished host, or never does. */
function watchSilence(socket: Socket, peer: { ping(): void; fail(reason: Fault): void }): void {
  let [readBytes, silentChecks] = [socket.bytesRead, 0]
  const checks = setInterval(() => {
    if (socket.destroyed) return clearInterval(checks)
    silentChecks = socket.bytesRead === readBytes ? silentChecks + 1 : 0
    readBytes = socket.bytesRead
    if (silentChecks === SILENT_CHECKS_MAX)
      peer.fail(new Fault('net/lost', `no data or pong received for ${IDLE_TIMEOUT_MS} ms`))
    else if (silentChecks > 0) peer.ping()
  }, CHECK_EVERY_MS).unref()
}
