/**
 * `HttpServer` and `HttpClient` over the simulated network. Each request uses its own connection, which can
 * fail like any other. A buffered response is a single message; streams and upgraded connections apply
 * backpressure as TCP does.
 */
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { HttpClient, HttpServer } from '#base/io/net/http.ts'
import type { ExchangeRequest, HttpExchange } from '#base/io/testing/exchange.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { sendResponse, type ActiveResponse } from './http-response.ts'
import { type ResponseReader, HEAD_BYTES, type Message, readResponse } from './http-message.ts'
import type { ConnectionEnd, Network } from './network.ts'

export function createHttpServer(incarnation: Incarnation, network: Network): HttpServer {
  return {
    async listen({ host, port, bodyBytesMax, onBroken = () => {} }, handler) {
      const open = new Map<ConnectionEnd<Message>, ActiveResponse | undefined>()
      const listening = network.listen<Message>(incarnation, `${host}:${port}`, (end) => {
        const side = { incarnation, end, onBroken }
        open.set(end, undefined)
        const disconnect = new AbortController()
        end.onLost((cause) => {
          const active = open.get(end)
          open.delete(end)
          disconnect.abort(cause)
          active?.onLost()
        })
        end.onMessage((message) => {
          if (message.kind !== 'request') return open.get(end)?.onMessage(message)
          const request = { ...message, remote: end.peer, signal: disconnect.signal }
          if (message.body.length > bodyBytesMax)
            return void sendResponse(side, request, { status: 413, headers: {}, body: '' })
          void Promise.resolve(handler(request)).then((response) => {
            const active = sendResponse(side, request, response)
            if (open.has(end)) open.set(end, active)
            else active?.onLost()
          })
        })
      })
      return {
        host,
        port,
        async close({ graceMs }) {
          listening.close()
          for (const active of open.values()) active?.onDraining()
          if (open.size > 0) await incarnation.clock.sleep(graceMs)
          for (const end of open.keys()) end.close()
        },
      }
    },
  }
}

export function createHttpClient(incarnation: Incarnation, network: Network): HttpClient {
  return {
    async request(url, options) {
      const { host, target } = splitUrl(url)
      let isOver = false
      const outcome = Promise.withResolvers<Awaited<ReturnType<HttpClient['request']>>>()
      outcome.promise.catch(() => {}) // awaited below, or abandoned together with the connection
      let end: ConnectionEnd<Message> | undefined
      const timeout = incarnation.clock.after(options.timeoutMs, () =>
        outcome.reject(
          new Fault('net/timeout', `${url} did not respond within ${options.timeoutMs} ms`, { url }),
        ),
      )
      const aborted = (): void => outcome.reject(options.signal?.reason)
      options.signal?.addEventListener('abort', aborted, { once: true })
      network.connect<Message>(incarnation, host, options.timeoutMs).then((opened) => {
        end = opened
        const response = readResponse(opened)
        collect(response, url, options.responseBytesMax).then(outcome.resolve, outcome.reject)
        const body =
          typeof options.body === 'string' ? utf8(options.body) : (options.body ?? new Uint8Array())
        if (isOver) opened.close()
        else {
          const { method, headers = {} } = options
          opened.send({ kind: 'request', method, target, headers, body }, HEAD_BYTES + body.length)
        }
      }, outcome.reject)
      try {
        return await outcome.promise
      } finally {
        isOver = true
        timeout.cancel()
        options.signal?.removeEventListener('abort', aborted)
        end?.close()
      }
    },
  }
}

async function collect({ head, read }: ResponseReader, url: string, bytesMax: number) {
  const pieces: Uint8Array[] = []
  let length = 0
  try {
    const { status, headers } = await head
    for (let piece = await read(); piece !== undefined; piece = await read()) {
      length += piece.length
      if (length > bytesMax)
        throw new Fault('net/response-too-large', `response from ${url} exceeds the size limit`, { url })
      pieces.push(piece)
    }
    return { status, headers, body: pieces.length === 1 ? (pieces[0] as Uint8Array) : concatBytes(...pieces) }
  } catch (error) {
    if (error instanceof Fault && error.code === 'net/response-too-large') throw error
    throw new Fault('net/unreachable', `${url} cannot be reached: ${messageOf(error)}`, { url })
  }
}

/**
 * Opens a raw exchange, for a client that reads at its own pace or upgrades to another protocol.
 *
 * @throws Fault net/unreachable, net/lost
 */
export async function openExchange(
  incarnation: Incarnation,
  network: Network,
  address: string,
  { method = 'GET', target = '/', headers = {} }: ExchangeRequest,
): Promise<HttpExchange> {
  const end = await network.connect<Message>(incarnation, address, CONNECT_MS_MAX)
  const { head, read } = readResponse(end)
  end.send({ kind: 'request', method, target, headers, body: new Uint8Array() }, HEAD_BYTES)
  return {
    ...(await head),
    read,
    send: (bytes) => end.send({ kind: 'part', bytes: bytes.slice() }, bytes.length),
    disconnect: () => end.close(),
  }
}

const CONNECT_MS_MAX = 1_000

/** Splits a URL of the form `http://host:port/path` into its address and request target. */
function splitUrl(url: string): { host: string; target: string } {
  const [, host = '', target = ''] = /^http:\/\/([^/]+)(.*)$/.exec(url) ?? []
  return { host, target: target === '' ? '/' : target }
}
