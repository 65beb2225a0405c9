/**
 * The HttpClient implementation on node:http and node:https. Connections are kept alive and limited per
 * origin. One deadline covers a request from its start to the last byte, and an oversized response is aborted
 * instead of buffered. A request fails before its deadline if the server's host is unreachable.
 */
import { Agent as PlainAgent, type IncomingMessage, request as plainRequest } from 'node:http'
import { Agent as SecureAgent, request as secureRequest } from 'node:https'
import { Fault } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import type { HttpClient, MessageSink } from '#base/io/net/http.ts'
import { networkReason } from '#base/lib/network-error.ts'
import {
  createHostProbe,
  limitConnectTime,
  type ProbeHost,
  watchSocket,
} from '#base/io/node/net/foreign-socket.ts'
import { createResolver, lookupOptions } from '#base/io/node/net/resolver.ts'

/** Maximum open sockets per origin. Further requests queue, and the wait counts towards their timeout. */
const SOCKETS_MAX = 256
/** Idle sockets are closed after this, before most servers close them (geth 120 s, Node 5 s by default). */
const IDLE_SOCKET_MS = 4_000

type Response = Awaited<ReturnType<HttpClient['request']>>
type RequestOptions = Parameters<HttpClient['request']>[1]

/** Creates an HTTP client with its own connection pool. `close` destroys the pool's sockets. */
export function createHttpClient(probe = createHostProbe()): HttpClient & { close(): void } {
  const agentOptions = {
    keepAlive: true,
    maxSockets: SOCKETS_MAX,
    timeout: IDLE_SOCKET_MS,
    scheduling: 'lifo',
    ...lookupOptions(createResolver()),
  } as const
  const plain = new PlainAgent(agentOptions)
  const secure = new SecureAgent(agentOptions)

  return {
    request: (url, options) =>
      exchange(url, options, { agent: url.startsWith('https:') ? secure : plain, probe }),
    close() {
      plain.destroy()
      secure.destroy()
    },
  }
}

/** Sends one request, and resolves with its whole response. */
function exchange(
  url: string,
  options: RequestOptions,
  { agent, probe }: { readonly agent: PlainAgent; readonly probe: ProbeHost },
): Promise<Response> {
  const { promise, resolve, reject } = Promise.withResolvers<Response>()
  const body = options.body
  const headers: Record<string, string | number> = { ...options.headers }
  if (body !== undefined)
    headers['content-length'] = typeof body === 'string' ? Buffer.byteLength(body) : body.length

  const open = url.startsWith('https:') ? secureRequest : plainRequest
  const redactedUrl = redactUrl(url)
  const request = open(url, { method: options.method, headers, agent })

  // Abort the request when it times out, when the signal aborts, or when the server's host becomes
  // unreachable.
  const fail = (fault: unknown): void => {
    reject(fault)
    request.destroy()
  }
  const deadline = setTimeout(
    () => fail(new Fault('net/timeout', `${redactedUrl} did not respond within ${options.timeoutMs} ms`)),
    options.timeoutMs,
  )
  const aborted = (): void => fail(options.signal?.reason)
  options.signal?.addEventListener('abort', aborted, { once: true })

  let stopWatching = (): void => {}
  request.once('socket', (socket) => {
    if (socket.connecting) limitConnectTime(socket, request.host)
    stopWatching = watchSocket(socket, { probe, onDead: (reason) => fail(unreachable(redactedUrl, reason)) })
  })

  request.on('response', (response) => void collect(response, redactedUrl, options).then(resolve, fail))
  request.on('error', (cause) => reject(unreachable(redactedUrl, cause)))

  request.end(body)
  if (options.signal?.aborted === true) aborted()

  return promise.finally(() => {
    clearTimeout(deadline)
    stopWatching()
    options.signal?.removeEventListener('abort', aborted)
  })
}

/**
 * Reads a response's headers and body. A successful response that exceeds `responseBytesMax` is written to the sink that
 * `overflow` returns, and its `body` is then empty.
 *
 * @throws Fault net/response-too-large, net/unreachable
 */
async function collect(
  response: IncomingMessage,
  url: string,
  { responseBytesMax: bytesMax, throttle, overflow }: RequestOptions,
): Promise<Response> {
  const chunks: Uint8Array[] = []
  let length = 0
  let sink: MessageSink | undefined

  try {
    for await (const chunk of response as AsyncIterable<Uint8Array>) {
      length += chunk.length
      if (length > bytesMax && response.statusCode === 200) sink ??= overflow?.()
      if (length > bytesMax && sink === undefined)
        throw new Fault('net/response-too-large', `response from ${url} exceeds ${bytesMax} bytes`, { url })

      chunks.push(chunk)
      if (sink !== undefined) for (const piece of chunks.splice(0)) sink.write(piece)
      await throttle?.(chunk.length)
    }
    sink?.end()
  } catch (error) {
    throw error instanceof Fault ? error : unreachable(url, error)
  }

  const headers: Record<string, string> = {}
  for (const [name, value] of Object.entries(response.headers))
    if (value !== undefined) headers[name] = Array.isArray(value) ? value.join(', ') : value
  return { status: response.statusCode ?? 0, headers, body: new Uint8Array(Buffer.concat(chunks)) }
}

function unreachable(url: string, cause: unknown): Fault {
  return new Fault('net/unreachable', `${url} cannot be reached: ${networkReason(cause)}`, { url }, { cause })
}
