/** The state and callbacks that all connections of one listener share. */
import type { HeadReader } from '#io/node/http/message/head-reader.ts'
import type { ReaderLimits } from '#io/node/http/message/request-reader.ts'
import type { ResponseHeadWriter } from '#io/node/http/message/response-head.ts'
import type { RequestBatcher } from '#io/node/http/message/request-batcher.ts'
import type { CorsHeaders, HttpGate, HttpHandler, HttpResponse, HttpUpgrade } from '#io/net/http.ts'

export interface ConnectionHost {
  readonly handler: HttpHandler<HttpResult>
  readonly gate: HttpGate | undefined
  readonly cors: CorsHeaders
  readonly limits: ReaderLimits
  readonly batcher: RequestBatcher
  /** Added to the response to a malformed request. */
  readonly identityHeaders: Readonly<Record<string, string>>
  readonly readHead: HeadReader
  readonly writeHead: ResponseHeadWriter
  /**
   * Cached monotonic time, updated by each sweep. No request reads a clock, and a deadline is late by at most
   * one sweep.
   */
  nowMs: number
  dateSeconds: number
  /** True while the listener shuts down: each response is then the last on its connection. */
  draining: boolean
  /** The remaining budget for input that is discarded after rejections. */
  droppableBytes: number
  onBroken(cause: unknown): void
  onHeld(changeBytes: number): void
  onUnread(changeBytes: number): void
}

export type HttpResult = HttpResponse | HttpUpgrade
