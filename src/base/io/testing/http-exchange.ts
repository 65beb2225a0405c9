/** The HttpExchange implementation on node:http, for tests against a real server. */
import { request } from 'node:http'
import type { Readable } from 'node:stream'
import type { ExchangeRequest, HttpExchange } from './exchange.ts'

/** Sends a request to a local port, and resolves when the head of the response has arrived. */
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
