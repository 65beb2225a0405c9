/**
 * WebSocketClient for execution clients (RFC 6455): text only, no compression, because the peer is near. `ws` is not used
 * here: it ends the connection at a message over its limit, with all other calls on it. A response over the limit is skipped
 * instead, as on the client's Unix socket.
 */
import { createHash, randomBytes } from 'node:crypto'
import { type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import type { Socket } from 'node:net'
import { Fault, messageOf } from '#lib/fault.ts'
import { withoutSecrets } from '#lib/shown-url.ts'
import { createTextJoiner } from '#io/node/net/text-joiner.ts'
import type { WebSocketClient, WebSocketConnection } from '#io/net/web-socket.ts'
import { clientFrame, frameReader, OPCODE } from './frames.ts'
import { webSocketLimits } from './limits.ts'

/** RFC 6455 §1.3. */
const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
/** Silence is counted in checks, so that a pause of this process is not taken for one of the peer. */
const SILENT_CHECKS_MAX = 4
const SILENT_MS_MAX = webSocketLimits.clientSilenceMaxMs.value
const CHECK_EVERY_MS = SILENT_MS_MAX / SILENT_CHECKS_MAX

export function createWebSocketClient(): WebSocketClient {
  return {
    async connect(url, { timeoutMs, messageBytesMax }) {
      try {
        const { socket, head } = await upgraded(url, timeoutMs)
        if (head.length > 0) socket.unshift(head)
        return connectionOf(socket, messageBytesMax)
      } catch (cause) {
        const message = `${withoutSecrets(url)} cannot be reached: ${messageOf(cause)}`
        throw new Fault('net/unreachable', message, {}, { cause })
      }
    },
  }
}

function upgraded(url: string, timeoutMs: number): Promise<{ socket: Socket; head: Buffer }> {
  const { promise, resolve, reject } = Promise.withResolvers<{ socket: Socket; head: Buffer }>()
  const key = randomBytes(16).toString('base64')
  const headers = {
    ...{ connection: 'Upgrade', upgrade: 'websocket' },
    ...{ 'sec-websocket-key': key, 'sec-websocket-version': '13' },
  }
  const send = url.startsWith('wss:') ? requestHttps : requestHttp
  // No agent: the connection is not one of those that HTTP requests share.
  const request = send(url.replace(/^ws/, 'http'), { headers, agent: false })
  const timer = setTimeout(() => request.destroy(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs)
  request.on('error', reject)
  request.on('response', ({ statusCode }) => {
    request.destroy()
    reject(new Error(`it answers with HTTP ${statusCode}, not as a WebSocket`))
  })
  request.on('upgrade', (response: IncomingMessage, socket: Socket, head: Buffer) => {
    const accept = createHash('sha1').update(`${key}${ACCEPT_SUFFIX}`).digest('base64')
    if (response.headers['sec-websocket-accept'] === accept) return resolve({ socket, head })
    socket.destroy()
    reject(new Error('it does not answer as a WebSocket'))
  })
  request.end()
  return promise.finally(() => clearTimeout(timer))
}

/** Code and reason of a close frame (RFC 6455 §5.5.1). */
function farewell(payload: Buffer): string {
  return payload.length < 2 ? 'no reason' : `${payload.readUInt16BE()} ${payload.toString('utf8', 2)}`.trim()
}

/** Reading starts with the message handler. Until then the system keeps the bytes that arrive. */
function connectionOf(socket: Socket, messageBytesMax: number): WebSocketConnection {
  let cause: unknown
  let lost = false
  let onLost: ((cause: unknown) => void) | undefined
  socket.setNoDelay(true)
  socket.on('error', (thrown) => {
    cause = thrown // always followed by close
  })
  socket.on('close', () => {
    lost = true
    cause ??= new Fault('net/lost', 'the other side closed the connection')
    onLost?.(cause)
  })
  const send = (opcode: number, payload: Buffer): void => {
    if (socket.writable) socket.write(clientFrame(opcode, payload))
  }
  return {
    send: (text) => send(OPCODE.text, Buffer.from(text)),
    onMessage(handler) {
      const text = createTextJoiner(messageBytesMax, handler)
      const read = frameReader({
        piece(bytes) {
          if (text.add(bytes)) return true
          socket.destroy(new Fault('net/response-too-large', `a text over ${messageBytesMax} bytes`))
          return false
        },
        end: text.end,
        control(opcode, payload) {
          if (opcode === OPCODE.ping) send(OPCODE.pong, payload)
          if (opcode !== OPCODE.close) return
          cause = new Fault('net/lost', `the other side closed the connection: ${farewell(payload)}`)
          send(OPCODE.close, payload)
          socket.end()
        },
        malformed: (what) => void socket.destroy(new Fault('net/protocol', `no WebSocket: ${what}`)),
      })
      socket.on('data', read)
      cutIfSilent(socket, () => send(OPCODE.ping, Buffer.alloc(0)))
    },
    onLost(handler) {
      onLost = handler
      if (lost) queueMicrotask(() => handler(cause))
    },
    close: () => void socket.destroy(),
  }
}

/** A machine that has vanished closes nothing, and TCP takes 15 minutes to notice, or never if nothing is sent. */
function cutIfSilent(socket: Socket, ping: () => void): void {
  let [readBytes, silentChecks] = [socket.bytesRead, 0]
  const checks = setInterval(() => {
    if (socket.destroyed) return clearInterval(checks)
    silentChecks = socket.bytesRead === readBytes ? silentChecks + 1 : 0
    readBytes = socket.bytesRead
    if (silentChecks === SILENT_CHECKS_MAX)
      socket.destroy(new Fault('net/lost', `nothing came for ${SILENT_MS_MAX} ms, not even a pong`))
    else if (silentChecks > 0) ping()
  }, CHECK_EVERY_MS).unref()
}
