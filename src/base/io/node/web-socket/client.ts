/**
 * A WebSocketClient on top of `ws`: text messages only, and no compression, because the peer is nearby.
 * A message over the size limit is written piece by piece to the sink that the `overflow` argument of
 * `onMessage` opens. Without that argument, it closes the connection, and `onLost` receives
 * `net/response-too-large`.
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
/**
 * While a connection is silent, a new one is opened and pinged at this interval, to find out whether only the
 * old one is dead. Links between Drover's processes do the same.
 */
const COMPARE_MS = 5_000
/**
 * The most fragments in a message. geth sends fragments of 1 KiB, so this allows 256 MiB. The default of
 * `ws`, 16,384 fragments, could reject a response of 16 MiB.
 */
const FRAGMENTS_MAX = 256 * 1024

/**
 * Creates a client. The first connection loads `ws`, so a process that uses only IPC or HTTP never loads it.
 */
export function createWebSocketClient(probe = createHostProbe()): WebSocketClient {
  const lookup = lookupOptions(createResolver())
  return {
    async connect(url, { timeoutMs, messageBytesMax }) {
      const { WebSocket } = await import('ws')
      const timeout = AbortSignal.timeout(timeoutMs)
      let webSocket: WebSocket | undefined
      try {
        // Pass the URL's credentials as an option, because `ws` would send them without percent-decoding
        // them.
        const address = new URL(url)
        const { auth } = urlToHttpOptions(address)
        address.username = ''
        address.password = ''
        address.hash = ''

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

  webSocket.once('upgrade', (response) => {
    socket = response.socket
  })
  webSocket.once('open', () => webSocket.pause())
  webSocket.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'WS_ERR_UNSUPPORTED_MESSAGE_LENGTH') return fail(error)
    fail(new Fault('net/response-too-large', `a message is over the limit of ${messageBytesMax} bytes`))
  })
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
          const throttled = throttle(length)
          if (!throttled) return
          void throttled.then(() => webSocket.resume())
          webSocket.pause()
        })

      webSocket.on('message', (data: Buffer, isBinary) => {
        if (isBinary) fail(new Fault('net/protocol', 'received a binary WebSocket message, expected text'))
        else if (overflow === undefined) handler(data.toString())
      })
      webSocket.resume()

      const onDead = (reason: string): void => fail(new Fault('net/lost', reason))
      watchSocket(socket, {
        probe,
        onDead,
        onSilent: createSilenceHandler(webSocket, socket, { open, onDead }),
      })
    },
    onLost: (handler) => void lost.promise.then(handler),
    close: () => webSocket.terminate(),
  }
}

/**
 * Creates the handler that `watchSocket` calls at each of its checks, once a second, while the WebSocket
 * receives nothing.
 *
 * The handler pings the server each time. Every 5 s it also pings the server on a new connection, which
 * `open` creates. It calls `onDead` if the new connection gets a pong and the old one stays silent for two
 * more checks, or after 60 s of silence in any case. It does nothing while this process has paused reading.
 */
function createSilenceHandler(
  webSocket: WebSocket,
  socket: Socket,
  { open, onDead }: { readonly open: () => WebSocket; readonly onDead: (reason: string) => void },
): (silentMs: number) => void {
  /** Set once a new connection has responded: the old socket's `bytesRead` at that time, and the checks since. */
  let compared: { readonly bytesRead: number; checks: number } | undefined

  return (silentMs) => {
    if (webSocket.isPaused) return
    if (silentMs >= IDLE_TIMEOUT_MS) return onDead(`no data or pong received for ${silentMs} ms`)

    // Wait for two checks after a new connection has responded, because the server may only have been paused.
    const { bytesRead } = socket
    if (compared?.bytesRead === bytesRead) {
      compared.checks++
      if (compared.checks > 1) return onDead('the connection is silent, but a new one gets a response')
    }

    webSocket.ping()
    if (silentMs % COMPARE_MS !== 0) return
    void respondsToPing(open()).then((responds) => {
      if (responds) compared = { bytesRead, checks: 0 }
    })
  }
}

/**
 * Replaces the `data` listener of `ws` on a socket that has not been read yet. Text messages then go to `messages`, and
 * only the other frames reach `ws`.
 */
function divertText(socket: Socket, messages: MessageSink, fail: (fault: Fault) => void): void {
  const [listener] = socket.listeners('data') as ((bytes: Buffer) => void)[]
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
