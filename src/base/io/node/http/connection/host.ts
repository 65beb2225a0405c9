/** The state and callbacks that all connections of one listener share. */
import type { Server } from 'node:http'
import type { HttpLimits } from '#base/io/node/http/limits.ts'
import type { CorsHeaders, HttpGate, HttpHandler, HttpResponse, HttpUpgrade } from '#base/io/net/http.ts'

export interface ConnectionHost {
  readonly handler: HttpHandler<HttpResult>
  readonly gate: HttpGate | undefined
  readonly cors: CorsHeaders
  readonly limits: HttpLimits & { readonly bodyBytesMax: number }
  /** Headers that identify the kind of port. They are added to the response to a malformed request. */
  readonly identityHeaders: Readonly<Record<string, string>>
  /** The node:http server that parses the requests of all connections. It never listens. */
  readonly parserServer: Server

  /**
   * Cached monotonic time, updated by each sweep. No request reads a clock, and a deadline is late by at most
   * one sweep.
   */
  nowMs: number
  /** True while the listener shuts down: each response is then the last on its connection. */
  draining: boolean
  /** True once the shutdown's grace period for idle connections is over. */
  endsIdle: boolean
  /** The remaining budget for input that is discarded after rejections. */
  droppableBytes: number

  /** Reports a response stream, or the owner of an upgraded connection, that has failed. */
  onBroken(cause: unknown): void
  /** Reports a change in the request bytes that no handler has received yet. */
  onHeld(changeBytes: number): void
  /** Reports a change in the response bytes that callers have not read yet. */
  onUnread(changeBytes: number): void
}

export type HttpResult = HttpResponse | HttpUpgrade
