/** An attacker's WebSocket client, which validates every message that it receives. */
import { once } from 'node:events'
import { scaled } from '#test/support/wait.ts'
import { WebSocket } from 'ws'
import { validateResponse } from './hostile-bodies.ts'

export interface HostileSocket {
  /**
   * Sends a message and resolves with the next response, whichever message that belongs to, or with the close
   * code if the connection closes first.
   */
  request(message: Uint8Array | string): Promise<string | number>
  /** Sends a message that may get no response. */
  send(message: Uint8Array): void
  isOpen(): boolean
  close(): void
}

/** Far above any timeout of the server. When it expires, the connection is terminated with code 1006. */
const RESPONSE_TIMEOUT_MS = scaled(150_000)
/** On a busy machine the handshake may exceed the server's timeout, so connecting is retried. */
const CONNECTS_MAX = 3
const NOTIFICATION = /^\{"jsonrpc":"2\.0","method":"\w+","params":\{"subscription":"0x[^]*\}\}$/

export async function openHostileSocket(url: string, violations: string[]): Promise<HostileSocket> {
  const socket = await connect(url)
  const waiting: ((response: string | number) => void)[] = []
  const timer = setTimeout(() => socket.terminate(), RESPONSE_TIMEOUT_MS)
  let endCode: number | undefined
  socket.on('message', (data: Buffer) => {
    const text = data.toString()
    if (NOTIFICATION.test(text)) return
    timer.refresh()
    const wrong = validateResponse(200, 'application/json', text, false)
    if (wrong !== undefined) violations.push(`${wrong} over a WebSocket: ${text.slice(0, 200)}`)
    waiting.shift()?.(text)
  })
  socket.on('error', () => {}) // `close` follows
  socket.on('close', (code) => {
    endCode = code
    clearTimeout(timer)
    for (const resolve of waiting.splice(0)) resolve(code)
  })
  return {
    async request(message) {
      socket.send(message)
      return endCode ?? new Promise((resolve) => waiting.push(resolve))
    },
    send: (message) => socket.send(message),
    isOpen: () => socket.readyState === WebSocket.OPEN,
    close: () => socket.terminate(),
  }
}

async function connect(url: string, attempt = 1): Promise<WebSocket> {
  // A bomb's trace can exceed the 100 MiB that `ws` accepts by default.
  const socket = new WebSocket(url, { perMessageDeflate: false, maxPayload: 0 })
  try {
    await once(socket, 'open')
    return socket
  } catch (error) {
    if (attempt === CONNECTS_MAX) throw error
    return connect(url, attempt + 1)
  }
}
