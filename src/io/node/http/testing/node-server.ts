/**
 * Reference implementation of HttpServer on node:http, for the contract tests, the attack suite and the benchmark.
 * It has no per-caller connection limits and responds to upgrade requests with 501.
 */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { Server as NetServer } from 'node:net'
import type { ByteStream } from '#lib/byte-stream.ts'
import { joinParts } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import {
  type HttpGate,
  type HttpHandler,
  type HttpHead,
  type HttpResponse,
  type HttpServer,
  type HttpUpgrade,
  isStream,
  type BufferedBody,
  bodyToBytes,
  plain,
} from '#io/net/http.ts'
import { type HttpLimits, limitValues } from '#io/node/http/limits.ts'
import { listenAt } from '#io/node/http/listening.ts'
import { originForm } from '#io/node/http/message/request-head.ts'

/** How often Node checks for request timeouts. Its default of 30 s would stretch a 10 s timeout to 40 s. */
const CHECK_MS = 500

/**
 * Creates an HttpServer on node:http.
 *
 * @param limits overrides of the default limits, for tests
 */
export function createNodeHttpServer(limits: Partial<HttpLimits> = {}): HttpServer {
  const all = { ...limitValues(), ...limits }
  return {
    async listen(
      { host, port, kind, bodyBytesMax, shared, gate, certificate, onBroken = () => {} },
      handler,
    ) {
      let draining = false
      const settings = {
        maxHeaderSize: all.headBytesMax,
        headersTimeout: all.headTimeMaxMs,
        requestTimeout: Math.max(all.headTimeMaxMs, all.requestTimeMaxMs),
        keepAliveTimeout: all.idleTimeMaxMs,
        connectionsCheckingInterval: CHECK_MS,
        noDelay: true,
      }
      const onRequest = (request: IncomingMessage, response: ServerResponse): void => {
        if (draining) response.setHeader('connection', 'close')
        admit(request, response, gate, { handler, bodyBytesMax, onBroken })
      }
      const server =
        certificate === undefined
          ? createServer(settings, onRequest)
          : createTlsServer({ ...settings, cert: certificate.cert, key: certificate.key }, onRequest)
      server.maxHeadersCount = all.headersMax
      server.maxConnections = all.connectionsMax
      // Disconnect a client that neither sends nor reads for this long, so that unread responses are not held
      // forever.
      server.timeout = all.idleTimeMaxMs
      const address = { host, port, kind, ...(shared !== undefined && { shared }) }
      const bound = await listenAt(server, address)
      return {
        host,
        port: bound,
        renew: ({ cert, key }) => 'setSecureContext' in server && server.setSecureContext({ cert, key }),
        async close({ graceMs, idleGraceMs = 0 }) {
          const closed = Promise.withResolvers<void>()
          draining = true
          // Node's HTTP `close` would close idle connections immediately.
          NetServer.prototype.close.call(server, () => closed.resolve())
          const idle = setTimeout(() => server.closeIdleConnections(), Math.min(idleGraceMs, graceMs))
          const cut = setTimeout(() => server.closeAllConnections(), graceMs)
          await closed.promise
          clearTimeout(idle)
          clearTimeout(cut)
          server.close(() => {}) // also stops Node's check for request timeouts
        },
      }
    },
  }
}

interface RequestContext {
  readonly gate?: HttpGate | undefined
  readonly handler: HttpHandler<HttpResponse | HttpUpgrade>
  readonly bodyBytesMax: number
  readonly onBroken: (cause: unknown) => void
}

function admit(
  request: IncomingMessage,
  response: ServerResponse,
  gate: HttpGate | undefined,
  context: RequestContext,
): void {
  const head = headOf(request)
  if (head === undefined) return send(response, plain(400, 'Bad Request'))
  const verdict = gate?.enter(head)
  const proceed = (result: Awaited<typeof verdict>): void => {
    if (typeof result !== 'object')
      return void serve(request, response, Object.assign(head, { waitedMs: result }), { ...context, gate })
    request.resume()
    send(response, result)
  }
  const isKnown = verdict === undefined || verdict instanceof Promise
  if (gate !== undefined && isKnown) response.once('close', () => gate.left(head))
  if (verdict instanceof Promise) void verdict.then((result) => response.closed || proceed(result))
  else proceed(verdict)
}

/** Returns undefined if the request target has no path. */
function headOf(request: IncomingMessage): HttpHead | undefined {
  const method = request.method ?? 'GET'
  const target = originForm(request.url ?? '/', method)
  const headers = request.headers as Record<string, string | undefined>
  return target === undefined ? undefined : { method, target, headers, remote: addressOf(request) }
}

async function serve(
  request: IncomingMessage,
  response: ServerResponse,
  head: HttpHead,
  { handler, gate, bodyBytesMax, onBroken }: RequestContext,
): Promise<void> {
  const controller = new AbortController()
  response.on('close', () => {
    if (!response.writableFinished)
      controller.abort(new Fault('net/client-disconnected', 'client disconnected'))
  })
  try {
    const hasLength = request.headers['content-length'] !== undefined
    const body = await readBody(request, (bodyBytes) =>
      bodyBytes > bodyBytesMax
        ? tooLarge(request, bodyBytesMax)
        : hasLength
          ? undefined
          : gate?.grown?.(head, bodyBytes),
    )
    if (!(body instanceof Uint8Array)) return send(response, body)
    const result = await handler(Object.assign(head, { body, signal: controller.signal }))
    if ('upgrade' in result) send(response, plain(501, 'the reference server does not support upgrades'))
    else if (isStream(result.body))
      await sendStream(response, result, result.body).catch((cause: unknown) => {
        onBroken(cause)
        throw cause
      })
    else send(response, result as HttpResponse<BufferedBody>)
  } catch {
    // The request body or the response failed, or the handler has a bug that it has logged. Only this request
    // fails.
    if (!response.headersSent) send(response, plain(500, 'internal error'))
    else response.destroy()
  }
}

/**
 * Reads the body, or returns an error response. After a rejection the rest is read and discarded, so that the
 * client receives the response.
 */
function readBody(
  request: IncomingMessage,
  checkSize: (bodyBytes: number) => ReturnType<HttpGate['enter']>,
): Promise<Uint8Array | HttpResponse<BufferedBody>> {
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array | HttpResponse<BufferedBody>>()
  const parts: Uint8Array[] = []
  let rejection = checkSize(Number(request.headers['content-length'] ?? 0))
  let length = 0
  request.on('data', (part: Buffer) => {
    length += part.length
    rejection ??= checkSize(length)
    if (rejection instanceof Promise) {
      request.pause()
      void rejection.then((result) => {
        rejection = typeof result === 'number' ? undefined : result
        if (rejection !== undefined) resolve(rejection)
        request.resume()
      })
    } else if (rejection !== undefined) return resolve(rejection)
    parts.push(part)
  })
  request.on('end', () =>
    resolve(parts.length === 1 ? view(parts[0] as Uint8Array) : view(Buffer.concat(parts))),
  )
  request.on('error', reject)
  request.on('close', () => reject(new Fault('net/client-disconnected', 'client disconnected')))
  return promise
}

function addressOf({ socket }: IncomingMessage): string {
  return (socket.remoteAddress ?? '').replace(/^::ffff:(?=\d+\.)/i, '')
}

/** Returns a plain Uint8Array view, because platform-independent code does not use Buffer. */
function view(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Uses geth's wording. */
function tooLarge(request: IncomingMessage, bytesMax: number): HttpResponse<BufferedBody> {
  const length = request.headers['content-length'] ?? 'chunked'
  return plain(413, `content length too large (${length}>${bytesMax})`)
}

function send(response: ServerResponse, result: HttpResponse<BufferedBody>): void {
  const { status, headers, taken, sent } = result
  if (taken !== undefined) response.once('close', taken)
  if (sent !== undefined) response.once('finish', sent)
  const bytes = bodyToBytes(result)
  const length = status === 204 || status === 304 ? {} : { 'content-length': bytes.length }
  response.writeHead(status, { ...headers, ...length })
  response.end(bytes)
}

/**
 * Sends a streamed response.
 *
 * @throws if the stream fails. The client then gets a 500 if nothing was sent yet, and a connection reset
 *   otherwise.
 */
async function sendStream(
  response: ServerResponse,
  { status, headers, taken }: HttpResponse,
  stream: ByteStream,
): Promise<void> {
  let isOver = false
  const cancel = (): void => {
    if (!isOver) stream.cancel()
    isOver = true
  }
  response.once('close', cancel)
  if (taken !== undefined) response.once('close', taken)
  if (response.destroyed || response.req.method === 'HEAD' || status === 204 || status === 304) cancel()
  try {
    while (!isOver) {
      const parts = await stream.next()
      if (isOver) return
      if (!response.headersSent) response.writeHead(status, headers)
      if (parts === undefined) isOver = true
      else await written(response, joinParts(parts))
    }
  } catch (error) {
    isOver = true
    if (response.headersSent) response.socket?.resetAndDestroy()
    throw error
  }
  if (!response.headersSent) response.writeHead(status, headers)
  response.end()
}

/** Writes bytes, and resolves when the OS has accepted them or the client has disconnected. */
function written(response: ServerResponse, bytes: Uint8Array): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  if (bytes.length === 0) resolve()
  else response.write(bytes, () => resolve())
  return promise
}
