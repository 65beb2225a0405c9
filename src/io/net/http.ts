/** HTTP as a server and as a client. Bodies of requests are whole byte arrays with a limit; headers are lower-case. */
import { assert } from '#lib/assert.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import { concatBytes, joinParts, type Parts, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { SocketOwner, UpgradedSocket } from './upgraded-socket.ts'

export interface HttpServer {
  /** @throws Fault net/port-in-use, net/refused */
  listen(
    options: {
      readonly host: string
      readonly port: number
      readonly bodyBytesMax: number
      readonly shared?: 'reusePort'
      /** Serves HTTPS. */
      readonly certificate?: ServerCertificate | undefined
      readonly gate?: HttpGate
      /** Called with the cause when a stream breaks off or the owner of an upgraded connection throws: for a log and a meter. */
      readonly onBroken?: (cause: unknown) => void
    },
    handler: HttpHandler<HttpResponse | HttpUpgrade>,
  ): Promise<HttpListener>
}

/** Both as PEM. */
export interface ServerCertificate {
  readonly cert: string
  readonly key: string
}

export type HttpHandler<Answer = HttpResponse> = (request: HttpRequest) => Answer | Promise<Answer>

export interface HttpRequest {
  readonly method: string
  /** Path with query. */
  readonly target: string
  readonly headers: Readonly<Record<string, string | undefined>>
  readonly body: Uint8Array
  /** The peer's IP address, an IPv4 one without the `::ffff:` of a dual-stack socket; empty where it has gone already. */
  readonly remote: string
  /** Aborted when the client goes away. */
  readonly signal: AbortSignal
}

/** What is known of a request before its body is read. */
export type HttpHead = Pick<HttpRequest, 'method' | 'target' | 'headers' | 'remote'>

/** Stands before a server. A request that it refuses costs no body and no work. */
export interface HttpGate {
  /**
   * Undefined lets the request in, and the handler gets this same object as its request. A response is sent at once, and
   * the body is not read.
   */
  enter(head: HttpHead): HttpResponse<WholeBody> | undefined
  /**
   * Asked while a body without a length arrives. @param bodyBytes what has arrived up to now. A response is sent at once,
   * and the rest of the body is not read.
   */
  grown?(head: HttpHead, bodyBytes: number): HttpResponse<WholeBody> | undefined
  /** Once for each request that was let in, with the same `head`: its answer has been taken by its client, or the client is gone. */
  left(head: HttpHead): void
}

export type WholeBody = Uint8Array | string | Parts

export interface HttpResponse<Body = WholeBody | ByteStream> {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  /**
   * A stream is sent while it is made. The server asks for the next parts when the client has taken the former ones, and cancels the
   * stream when the client goes away. A stream that breaks before its first bytes becomes a 500; later, the client sees the answer break.
   */
  readonly body: Body
  /**
   * Called once, when the server has finished with the body and its bytes may be reused. Not called if the
   * response cannot be sent.
   */
  readonly taken?: (() => void) | undefined
  /**
   * Called once, when the system has accepted all of a non-streamed body. Not called if the client
   * disconnects first.
   */
  readonly sent?: (() => void) | undefined
}

/**
 * The answer to a request that offers another protocol: the connection leaves HTTP and gets a new owner. It still counts among the
 * listener's connections. For the gate, the request leaves with this answer, and the owner limits what happens on the socket.
 */
export interface HttpUpgrade {
  readonly status: 101
  /** Without `connection` and `upgrade`, which the server adds. */
  readonly headers: Readonly<Record<string, string>>
  /** One of the protocols that the request offers, see {@link offersUpgrade}; to any other request the answer is a 500. */
  readonly protocol: string
  /** Called once, behind the head of the answer. */
  readonly upgrade: (socket: UpgradedSocket) => SocketOwner
}

/** Whether the client would go on in this protocol. A handler may ignore the offer and answer as to any request. */
export function offersUpgrade({ headers }: Pick<HttpHead, 'headers'>, protocol: string): boolean {
  const has = (list: string | undefined, item: string): boolean =>
    list !== undefined &&
    list
      .toLowerCase()
      .split(',')
      .some((each) => each.trim() === item)
  return has(headers['connection'], 'upgrade') && has(headers['upgrade'], protocol.toLowerCase())
}

export function isStream(body: HttpResponse['body']): body is ByteStream {
  return typeof body === 'object' && 'next' in body
}

/** In one piece. A stream has to be collected instead. */
export function wholeBody({ body }: Pick<HttpResponse, 'body'>): Uint8Array {
  assert(!isStream(body), 'a body that is a stream is collected')
  if (typeof body === 'string') return utf8(body)
  return body instanceof Uint8Array ? body : joinParts(body)
}

/**
 * In one piece, a stream too.
 * @throws Fault net/response-too-large above `bytesMax`, and what the stream throws where it breaks off
 */
export async function collectBody(
  { body }: Pick<HttpResponse, 'body'>,
  bytesMax = Number.POSITIVE_INFINITY,
): Promise<Uint8Array> {
  if (!isStream(body)) return wholeBody({ body })
  const pieces: Uint8Array[] = []
  let length = 0
  for (;;) {
    const parts = await body.next()
    if (parts === undefined) return concatBytes(...pieces)
    const piece = joinParts(parts)
    length += piece.length
    pieces.push(piece)
    if (length <= bytesMax) continue
    body.cancel()
    throw new Fault('net/response-too-large', `an answer has more than ${bytesMax} bytes`, { bytesMax })
  }
}

export interface HttpListener {
  readonly host: string
  readonly port: number
  /** New connections of a listener with HTTPS get this certificate. */
  renew?(certificate: ServerCertificate): void
  /**
   * Stops accepting connections, gives open requests `graceMs` to finish, and then disconnects them. Idle
   * connections are closed after `idleGraceMs` (default 0), because their clients may be in the middle of
   * sending.
   */
  close(options: { readonly graceMs: number; readonly idleGraceMs?: number }): Promise<void>
}

export interface HttpClient {
  /** @throws Fault net/unreachable, net/timeout, net/response-too-large */
  request(
    url: string,
    options: {
      readonly method: 'GET' | 'POST'
      readonly headers?: Readonly<Record<string, string>>
      readonly body?: Uint8Array | string
      readonly timeoutMs: number
      readonly responseBytesMax: number
      readonly signal?: AbortSignal
    },
  ): Promise<{
    readonly status: number
    readonly headers: Readonly<Record<string, string>>
    readonly body: Uint8Array
  }>
}

/** An answer in plain text. */
export function plain(status: number, body: string): HttpResponse<string> {
  return { status, headers: { 'content-type': 'text/plain' }, body }
}
