/** One connection to a JSON-RPC server over HTTP, WebSocket or IPC. It carries one request at a time. */
import { createSocketClient } from '#service/runtime/client-address.ts'
import type { WebSocketConnection } from '#base/io/net/web-socket.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { NO_RESPONSE, type Reply, type Request } from '#ethereum/rpc/compare/calls.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { sourcesIn } from './outcome.ts'

const RESPONSE_BYTES_MAX = 256 * 1024 * 1024

/** The response to one request, and its latency. */
interface Exchange {
  /** One for each call, in their order. */
  readonly replies: readonly Reply[]
  /** Who served each call, such as a replica or the node, if the server is a gateway and has reported it. */
  readonly sources?: readonly (CallSource | undefined)[]
  readonly ms: number
}

/** One side of a comparison: the node or the gateway. */
export class Endpoint {
  readonly #url: string
  readonly #timeoutMs: number
  readonly #http = createHttpClient()

  #socket: WebSocketConnection | undefined
  /** Completes the request that is in flight on `#socket`. */
  #settle: ((response: string | Error) => void) | undefined

  constructor(url: string, timeoutMs: number) {
    this.#url = url
    this.#timeoutMs = timeoutMs
  }

  /** Sends a request, and returns the replies and the latency. A failure becomes a `NO_RESPONSE` error. */
  async send(request: Request): Promise<Exchange> {
    const startMs = performance.now()
    const failed = (message: string) => request.calls.map(() => ({ error: { code: NO_RESPONSE, message } }))

    try {
      const body = requestText(request)
      const isHttp = this.#url.startsWith('http')
      const { status, text, headers } = await (isHttp ? this.#post(body) : this.#exchange(body))
      const ms = performance.now() - startMs

      const replies = parseReplies(text, request.calls.length)
      if (replies !== undefined) return { ms, replies, sources: sourcesIn(headers, replies.length) }
      return { ms, replies: failed(`${status}: ${text.slice(0, 100).trim() || 'empty response'}`) }
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      return { ms: performance.now() - startMs, replies: failed(messageOf(error)) }
    }
  }

  async call(method: string, ...params: unknown[]): Promise<Reply> {
    return (await this.send({ calls: [{ method, params }], isBatch: false })).replies[0] as Reply
  }

  close(): void {
    this.#http.close()
    this.#socket?.close()
    this.#socket = undefined
  }

  async #post(body: string) {
    const response = await this.#http.request(this.#url, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'x-drover-explain': '1' },
      body,
      timeoutMs: this.#timeoutMs,
      responseBytesMax: RESPONSE_BYTES_MAX,
    })

    return {
      status: `HTTP ${response.status}`,
      text: decodeUtf8Lossy(response.body),
      headers: response.headers,
    }
  }

  /** Sends a request over WebSocket or IPC, connecting first if necessary, and waits for the next message. */
  async #exchange(body: string) {
    this.#socket ??= await this.#connect()
    const socket = this.#socket

    const { promise, resolve } = Promise.withResolvers<string | Error>()
    this.#settle = resolve
    const timer = setTimeout(
      () => resolve(new Error(`no response within ${this.#timeoutMs} ms`)),
      this.#timeoutMs,
    )

    socket.send(body)
    const response = await promise
    clearTimeout(timer)
    if (typeof response === 'string') return { status: 'not JSON-RPC', text: response, headers: {} }

    // Close the connection, because a late response would be mistaken for that of the next request.
    this.close()
    throw new Fault('net/unreachable', response.message)
  }

  async #connect(): Promise<WebSocketConnection> {
    const limits = { timeoutMs: this.#timeoutMs, messageBytesMax: RESPONSE_BYTES_MAX }
    const socket = await createSocketClient().connect(this.#url, limits)

    // Ignore the events of a socket that has been closed or replaced since.
    socket.onMessage((text) => {
      if (this.#socket === socket) this.#settle?.(text)
    })
    socket.onLost(() => {
      if (this.#socket !== socket) return
      this.#socket = undefined
      this.#settle?.(new Error('the connection was closed'))
    })
    return socket
  }
}

/** Formats a request as JSON. The id of a call is its position, counted from 1. */
export function requestText({ calls, isBatch }: Request): string {
  const objects = calls.map(({ method, params }, i) => ({ jsonrpc: '2.0', id: i + 1, method, params }))
  return JSON.stringify(isBatch ? objects : objects[0])
}

/**
 * Parses a response into one reply for each of `count` calls. An error for the whole batch applies to each
 * call. Returns undefined if the text is not a JSON-RPC response.
 */
function parseReplies(text: string, count: number): Reply[] | undefined {
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch {
    return undefined
  }

  const objects = [parsed].flat().filter(isReply)
  if (objects.length === 0) return undefined

  const byId = new Map(objects.map((object) => [object.id, object]))
  const missing = { code: NO_RESPONSE, message: 'the response omits this call' }
  const batchError = objects.length === 1 ? objects[0]?.error : undefined
  return Array.from({ length: count }, (_, i) => {
    const { result, error } = byId.get(i + 1) ?? { error: batchError ?? missing, result: undefined }
    return error == null ? { result } : { error }
  })
}

function isReply(value: unknown): value is Reply & { readonly id?: unknown } {
  if (typeof value !== 'object' || value === null) return false
  const { error } = value as Reply
  return error == null ? 'result' in value : typeof error.message === 'string'
}
