/** The HTTP client of tests, and its implementation on node:http. */
import { request } from 'node:http'
import type { Readable } from 'node:stream'

/**
 * The client side of one HTTP request. The client reads the response at its own pace and may continue in
 * another protocol after an upgrade.
 */
export interface HttpExchange {
  readonly status: number
  readonly headers: Readonly<Record<string, string | undefined>>
  /**
   * Reads the next bytes, or undefined at the end. One call at a time. Rejects if the response is aborted.
   */
  read(): Promise<Uint8Array | undefined>
  /** Sends bytes on an upgraded connection. */
  send(bytes: Uint8Array): void
  /** Closes the connection immediately. */
  disconnect(): void
}

export interface ExchangeRequest {
  readonly method?: string
  readonly target?: string
  readonly headers?: Readonly<Record<string, string>>
}

export function openExchange(port: number, options: ExchangeRequest): Promise<HttpExchange> {
  const { method = 'GET', target = '/', headers = {} } = options
  const { promise, resolve, reject } = Promise.withResolvers<HttpExchange>()
  const sent = request({ host: '127.0.0.1', port, method, path: target, headers, agent: false })
  sent.on('error', reject)
  sent.on('response', (response) => {
    const head = { status: response.statusCode ?? 0, headers: response.headers as HttpExchange['headers'] }
    resolve({
      ...head,
      read: readerOf(response),
      send: () => {},
      disconnect: () => void response.socket.destroy(),
    })
  })
  sent.on('upgrade', (response, socket, early) => {
    socket.on('error', () => {}) // a reset also ends the stream
    if (early.length > 0) socket.unshift(early)
    resolve({
      status: response.statusCode ?? 0,
      headers: response.headers as HttpExchange['headers'],
      read: readerOf(socket),
      send: (bytes) => void socket.write(bytes),
      disconnect: () => void socket.destroy(),
    })
  })
  sent.end()
  return promise
}

function readerOf(stream: Readable): HttpExchange['read'] {
  const pieces = stream[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>
  return async () => (await pieces.next()).value
}
