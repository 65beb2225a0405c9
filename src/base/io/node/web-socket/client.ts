/**
 * A WebSocketClient on top of `ws`: text messages only, and no compression, because the peer is nearby.
 * Without an overflow, a message over the size limit closes the connection, and `onLost` receives `net/response-too-large`.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { urlToHttpOptions } from 'node:url'
import type { WebSocket } from 'ws'
import { Fault } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { networkReason } from '#base/lib/network-error.ts'
import { createHostProbe, type ProbeHost, watchSocket } from '#base/io/node/net/foreign-socket.ts'
import { createResolver, lookupOptions } from '#base/io/node/net/resolver.ts'
import { createMessageAssembler } from '#base/io/node/net/message-assembler.ts'
import { splitTextFrames } from './text-frames.ts'
import type { MessageSink } from '#base/io/net/http.ts'

/** Time without any data, not even a pong, before reconnecting to a node whose host is reachable. */
const IDLE_TIMEOUT_MS = 60_000
/** The interval at which a silent connection is compared with a new one, as between Drover's processes. */
const COMPARE_MS = 5_000
/** geth's write buffer has 1 KiB, so the default of `ws` (16,384 fragments) could reject a 16 MiB response. */
const FRAGMENTS_MAX = 256 * 1024

/** Creates a client. `ws` is loaded by the first connection, so a process that uses IPC or HTTP never pays for it. */
export function createWebSocketClient(probe = createHostProbe()): WebSocketClient {
  const lookup = lookupOptions(createResolver())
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
        const options = { ...limits, ...lookup, auth, perMessageDeflate: false, skipUTF8Validation: true }
        const open = (): WebSocket => new WebSocket(address, options)
        webSocket = open()
        const connection = connectionOf(webSocket, messageBytesMax, { probe, open })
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
function connectionOf(
  webSocket: WebSocket,
  messageBytesMax: number,
  { probe, open }: { readonly probe: ProbeHost; readonly open: () => WebSocket },
): WebSocketConnection {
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
  webSocket.once('close', (closeCode, reason) => {
    const message = `the peer closed the connection: ${closeCode} ${reason}`.trim()
    lost.resolve(cause ?? new Fault('net/lost', message, { closeCode }))
  })
  return {
    send: (text) => webSocket.send(text),
    onMessage(handler, throttle, overflow) {
      if (overflow !== undefined)
        divertText(socket, createMessageAssembler(messageBytesMax, handler, overflow), fail)
      if (throttle !== undefined)
        socket.prependListener('data', ({ length }: Buffer) => {
          if (throttle(length)?.then(() => webSocket.resume())) webSocket.pause()
        })
      webSocket.on('message', (data: Buffer, isBinary) => {
        if (isBinary) fail(new Fault('net/protocol', 'received a binary WebSocket message, expected text'))
        else if (overflow === undefined) handler(data.toString())
      })
      webSocket.resume()
      const onDead = (reason: string): void => fail(new Fault('net/lost', reason))
      /** Set once a new connection has responded. A server that was only paused then gets two more checks. */
      let compared: { readonly bytesRead: number; checks: number } | undefined
      const onSilent = (silentMs: number): void => {
        if (webSocket.isPaused) return
        if (silentMs >= IDLE_TIMEOUT_MS) return onDead(`no data or pong received for ${silentMs} ms`)
        const { bytesRead } = socket
        if (compared?.bytesRead === bytesRead && ++compared.checks > 1)
          return onDead('the connection is silent, but a new one gets a response')
        webSocket.ping()
        if (silentMs % COMPARE_MS === 0)
          void respondsToPing(open()).then((responds) => responds && (compared = { bytesRead, checks: 0 }))
      }
      watchSocket(socket, { probe, onDead, onSilent })
    },
    onLost: (handler) => void lost.promise.then(handler),
    close: () => webSocket.terminate(),
  }
}

/** Puts itself between a socket that has not been read yet and the listener of `ws`. */
function divertText(socket: Socket, messages: MessageSink, fail: (fault: Fault) => void): void {
  const [listener] = socket.listeners('data')
  const consume = splitTextFrames(messages, (bytes) => listener?.call(socket, bytes))
  const onData = (bytes: Buffer): void => {
    try {
      consume(bytes)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      socket.off('data', onData)
      fail(error)
    }
  }
  socket.removeAllListeners('data').on('data', onData)
}

/** Checks whether a new connection gets a pong in time, and closes it. */
function respondsToPing(webSocket: WebSocket): Promise<boolean> {
  const timer = setTimeout(() => webSocket.terminate(), COMPARE_MS).unref()
  return new Promise<boolean>((resolve) => {
    webSocket.once('open', () => webSocket.ping())
    webSocket.once('pong', () => resolve(true))
    webSocket.on('error', () => {}).once('close', () => resolve(false)) // `close` follows an error
  }).finally(() => {
    clearTimeout(timer)
    webSocket.terminate()
  })
}
