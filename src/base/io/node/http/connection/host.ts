/** The state and callbacks that all connections of one listener share. */
import type { Server } from 'node:http'
import type { HttpLimits } from '#base/io/node/http/limits.ts'
import type { CorsHeaders, HttpGate, HttpHandler, HttpResponse, HttpUpgrade } from '#base/io/net/http.ts'
import type { Turn } from './turn.ts'

/** Request bytes that no handler has received yet, or response bytes that the caller has not read yet. */
export type BufferKind = 'heldBytes' | 'unreadBytes'

export interface ConnectionHost {
  readonly handler: HttpHandler<HttpResult>
  readonly gate: HttpGate | undefined
  readonly cors: CorsHeaders
  readonly limits: HttpLimits & { readonly bodyBytesMax: number }
  /** Headers that identify the kind of port. They are added to the response to a malformed request. */
  readonly identityHeaders: Readonly<Record<string, string>>
  /** The node:http server that parses the requests of all connections. It never listens. */
  readonly parserServer: Server
  readonly turn: Turn

  /**
   * Cached monotonic time, so that no request has to read a clock. The listener updates it twice a second,
   * when it checks the deadlines of all connections.
   */
  nowMs: number
  /** True while the listener shuts down: each response is then the last on its connection. */
  draining: boolean
  /** True once the shutdown's grace period for idle connections is over. */
  endsIdle: boolean
  /**
   * How many more bytes the connections may read and discard. A connection goes on reading after it has
   * rejected a request, so that the caller gets the response instead of a reset. The listener refills this
   * budget over time.
   */
  droppableBytes: number

  /** Returns true if the process is low on memory. @param wantedBytes what a connection has just allocated */
  isLowOnMemory(wantedBytes: number): boolean
  /**
   * Reports an error thrown by a response stream, or by the code that has taken over an upgraded connection.
   */
  onBroken(cause: unknown): void
  /** Reports a change in the request bytes that no handler has received yet. */
  onHeld(changeBytes: number): void
  /** Reports a change in the response bytes that callers have not read yet. */
  onUnread(changeBytes: number): void
}

export type HttpResult = HttpResponse | HttpUpgrade
