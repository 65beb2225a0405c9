/**
 * Interfaces and helpers for HTTP servers and clients. Request bodies are fully buffered, up to a limit.
 * Header names are lower case.
 *
 * A server may have a *gate*: admission control that sees a request's *head* (its method, target and headers)
 * before the body is read, and admits the request, rejects it or makes it wait.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { assert } from '#base/lib/assert.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { concatBytes, joinParts, type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { AllowedOrigins } from '#base/lib/origins.ts'
import type { SocketOwner, UpgradedSocket } from './upgraded-socket.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { PortIdentity } from './ports.ts'

export interface HttpServer {
  /**
   * Starts listening and passes each request to `handler`.
   *
   * @throws Fault net/port-in-use, net/listen-failed
   */
  listen(
    options: PortIdentity & {
      readonly host: string
      readonly port: number
      readonly bodyBytesMax: number
      /** Serves HTTPS. */
      readonly certificate?: ServerCertificate | undefined
      readonly gate?: HttpGate
      /** The memory for buffered requests and responses. Without it, each has a fixed limit. */
      readonly budget?: (Pick<MemoryBudget, 'isExceeded'> & Partial<MemoryBudget>) | undefined
      /**
       * The web origins that may use the port; by default, none. The wrapper `httpServerFor` enforces this
       * option, and derives `cors` from it.
       */
      readonly origins?: AllowedOrigins | 'same-origin'
      readonly cors?: CorsHeaders
      /**
       * Called when a response stream fails or the owner of an upgraded connection throws. For logs and
       * metrics.
       */
      readonly onBroken?: (cause: unknown) => void
    },
    handler: HttpHandler<HttpResponse | HttpUpgrade>,
  ): Promise<HttpListener>
}

/**
 * Returns the headers to send in place of a response's own, given the request's `Origin`. It also applies to the
 * responses of the gate and to the server's own errors.
 */
export type CorsHeaders = (
  headers: HttpResponse['headers'],
  origin: string | undefined,
) => HttpResponse['headers']

/** A TLS certificate and its private key, both in PEM. */
export interface ServerCertificate {
  readonly cert: string
  readonly key: string
  /** Servers with the same keys can resume each other's TLS sessions. Default: random ones. */
  readonly ticketKeys?: Uint8Array
}

export type HttpHandler<Result = HttpResponse> = (request: HttpRequest) => Result | Promise<Result>

export interface HttpRequest {
  readonly method: string
  /** Path with query. */
  readonly target: string
  readonly headers: Readonly<Record<string, string | undefined>>
  readonly body: Uint8Array
  /**
   * The peer's IP address, without the `::ffff:` prefix of IPv4-mapped addresses. Empty if the peer has
   * already disconnected.
   */
  readonly remote: string
  /** Aborted when the caller disconnects. */
  readonly signal: AbortSignal
  /** How long the request has waited at the gate. */
  readonly waitedMs?: number | undefined
  /**
   * Frees the body's memory now, because long bodies otherwise add up until they cause a full garbage
   * collection. Nothing may read the body afterwards, including a socket that has yet to write it.
   */
  releaseBody?(): void
}

/** The fields of a request that are available before its body is read. */
export type HttpHead = Pick<HttpRequest, 'method' | 'target' | 'headers' | 'remote'>

/**
 * A request's wait at the gate, during which the server reads little from its connection. It resolves either
 * to the milliseconds waited, which admits the request, or to a response that refuses it. The promise never
 * rejects.
 */
export type GateWait = Promise<number | HttpResponse<BufferedBody>>

/**
 * Admission control for a server. It runs before the body is read, so a rejected request costs almost
 * nothing.
 */
export interface HttpGate {
  /**
   * Decides whether to admit a request.
   *
   * @returns undefined to admit it; the handler then receives this same object as its request. A response
   *   rejects it: it is sent immediately and the body is not read. A wait delays the decision.
   */
  enter(head: HttpHead): HttpResponse<BufferedBody> | GateWait | undefined
  /**
   * Called as a body without a Content-Length arrives.
   *
   * @param bodyBytes the bytes received so far
   * @returns a response to reject the request. It is sent immediately and the rest of the body is not read.
   */
  grown?(head: HttpHead, bodyBytes: number): HttpResponse<BufferedBody> | GateWait | undefined
  /**
   * Called if a request's whole body arrives while the request waits. The server reads only short bodies
   * during a wait. The gate can then see what the request asks for, and admit a cheap one early.
   */
  arrived?(head: HttpHead, body: Uint8Array): void
  /**
   * Returns true under memory pressure. The server then rejects long headers, and drops stalled responses.
   */
  isLowOnMemory?(wantedBytes: number): boolean
  /**
   * Called once for each request that was admitted or had to wait, with the same `head`, when its response
   * has been sent, or when the caller has disconnected and no handler works on it. It ends a wait that is still open.
   */
  left(head: HttpHead): void
  /**
   * Called when the server frees memory by dropping a request that no handler has received yet. Returns the
   * body of its 503 response.
   */
  shed?(): string | undefined
  /** Identifies the caller of a request, so that callers can take turns at what they share. */
  callerKeyOf?(head: HttpHead): CallerKey
}

export type BufferedBody = Uint8Array | string | ByteParts

export interface HttpResponse<Body = BufferedBody | ByteStream> {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  /**
   * The body, buffered or streamed. A stream is sent as it is produced. The server requests the next parts
   * once the caller has consumed the previous ones, and cancels the stream if the caller disconnects. A
   * stream that fails before its first bytes becomes a 500; a later failure aborts the response.
   */
  readonly body: Body
  /**
   * Called once, when the server has finished with the body and its bytes may be reused. Not called if the
   * response cannot be sent.
   */
  readonly taken?: (() => void) | undefined
  /**
   * Called once, when the operating system has accepted all of a non-streamed body. Not called if the caller
   * disconnects first.
   */
  readonly sent?: (() => void) | undefined
}

/**
 * A response that switches protocols, and hands the connection to a SocketOwner, which implements the new
 * one. The connection still counts towards the listener's limit on connections. The gate no longer sees its
 * traffic, so the owner must limit that itself.
 */
export interface HttpUpgrade {
  readonly status: 101
  /** Excludes `connection` and `upgrade`, which the server adds. */
  readonly headers: Readonly<Record<string, string>>
  /**
   * Must be a protocol that the request offers (see {@link offersUpgrade}). Otherwise the server responds
   * with 500.
   */
  readonly protocol: string
  /** Called once, after the response head has been written. */
  readonly upgrade: (socket: UpgradedSocket) => SocketOwner
}

/**
 * Returns true if the request offers an upgrade to `protocol`. A handler may ignore the offer and respond
 * normally.
 */
export function offersUpgrade({ headers }: Pick<HttpHead, 'headers'>, protocol: string): boolean {
  const has = (list: string | undefined, item: string): boolean =>
    list !== undefined &&
    list
      .toLowerCase()
      .split(',')
      .some((each) => each.trim() === item)
  return has(headers['connection'], 'upgrade') && has(headers['upgrade'], protocol.toLowerCase())
}

/** Returns true if the body is streamed rather than buffered. */
export function isStream(body: HttpResponse['body']): body is ByteStream {
  return typeof body === 'object' && 'next' in body
}

/** Returns a buffered body as one array. Use {@link collectBody} if the body may be a stream. */
export function bodyToBytes({ body }: Pick<HttpResponse, 'body'>): Uint8Array {
  assert(!isStream(body), 'a streamed body must be read with collectBody')
  if (typeof body === 'string') return utf8(body)
  return body instanceof Uint8Array ? body : joinParts(body)
}

/**
 * Reads a buffered or streamed body into one array.
 *
 * @throws Fault net/response-too-large if a stream exceeds `bytesMax`, or the error of a failed stream
 */
export async function collectBody(
  { body }: Pick<HttpResponse, 'body'>,
  bytesMax = Number.POSITIVE_INFINITY,
): Promise<Uint8Array> {
  if (!isStream(body)) return bodyToBytes({ body })

  const pieces: Uint8Array[] = []
  let length = 0
  for (;;) {
    const parts = await body.next()
    if (parts === undefined) return concatBytes(...pieces)

    const piece = joinParts(parts)
    length += piece.length
    pieces.push(piece)
    if (length > bytesMax) {
      body.cancel()
      throw new Fault('net/response-too-large', `response exceeds ${bytesMax} bytes`, { bytesMax })
    }
  }
}

export interface HttpListener {
  readonly host: string
  readonly port: number
  /** Replaces the certificate of an HTTPS listener for new connections. */
  renew?(certificate: ServerCertificate): void
  /**
   * Stops accepting connections, gives open requests `graceMs` to finish, and then disconnects them. Idle
   * connections are closed after `idleGraceMs` (default 0), because a request may already be on its way.
   */
  close(options: { readonly graceMs: number; readonly idleGraceMs?: number }): Promise<void>
}

/** Receives the length of each piece that arrives. If it returns a promise, reading pauses until that resolves. */
export type Throttle = (bytes: number) => Promise<void> | undefined

/** Receives a message piece by piece, and may keep the pieces. Either method may throw, which abandons the message. */
export interface MessageSink {
  write(piece: Uint8Array): void
  end(): void
}

/** Opens the sink for a message that is over a connection's size limit, and so is not buffered. */
export type Overflow = () => MessageSink

export interface HttpClient {
  /**
   * Sends a request and buffers its response.
   *
   * @throws Fault net/unreachable, net/timeout, net/response-too-large
   */
  request(
    url: string,
    options: {
      readonly method: 'GET' | 'POST'
      readonly headers?: Readonly<Record<string, string>>
      readonly body?: Uint8Array | string
      readonly timeoutMs: number
      readonly responseBytesMax: number
      readonly signal?: AbortSignal | undefined
      readonly throttle?: Throttle | undefined
      /**
       * Receives the body of a 200 response that exceeds `responseBytesMax`. The returned body is then empty.
       */
      readonly overflow?: Overflow | undefined
    },
  ): Promise<{
    readonly status: number
    readonly headers: Readonly<Record<string, string>>
    readonly body: Uint8Array
  }>
}

/** Creates a `text/plain` response. */
export function plain(status: number, body: string): HttpResponse<string> {
  return { status, headers: { 'content-type': 'text/plain' }, body }
}
